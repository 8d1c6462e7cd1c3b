// Nothing that matters is cut off, on a laptop or on a phone.

import assert from 'node:assert/strict';

import { LAPTOP, NARROW, assertReadable, check } from './crawl.mjs';
import { button, follow, link, row, sees } from './site.mjs';

const SIZES = [LAPTOP, NARROW['320 px']];

/// The texts in an element that an ellipsis shortens.
function shortened(element) {
  return element.evaluate((root) => [...root.querySelectorAll('*')]
    .filter((it) => getComputedStyle(it).textOverflow === 'ellipsis' && it.scrollWidth > it.clientWidth)
    .map((it) => it.textContent));
}

export function layoutScenarios(site, pictures) {
  const visit = (flow) => site.visit({ token: site.root }, flow);

  return {
    'console: a weekday silence shows its schedule and its buttons, also on the page of its cluster': () => visit(async (page) => {
      await site.addCluster('office');
      const window = { name: 'weekdays', clusters: ['office'], schedule: '0 2 * * MON,TUE,WED,THU,FRI', timeZone: 'Europe/Berlin', duration: '60s' };
      await site.call('muster.v1.Fleet/StartMaintenance', { window });

      const silence = row(page, 'weekdays office');
      for (const path of ['/maintenance', '/cluster?id=office']) {
        await page.goto(site.url + path);
        for (const size of SIZES) {
          await page.setViewportSize(size);
          for (const part of [silence.getByText('Europe/Berlin'), silence.getByText('by pach:root'), link(silence, 'Delete: weekdays')]) {
            await assertReadable(part);
          }
          assert.deepEqual(await shortened(silence), []);
        }
      }
      assert.deepEqual(await check(page, '/cluster, planned silence', pictures), []);

      await follow(page, link(silence, 'Delete: weekdays'));
      await sees(page, 'Delete the silence weekdays by pach:root');
      await follow(page, button(page, 'Delete the silence'));
      await page.getByText('The silence weekdays is deleted.').waitFor();
    }),

    'console: an incident shows its whole cause and its runbook, and the report its totals': () => visit(async (page) => {
      await site.addIncident('explained');
      await site.group.admin(['cluster', 'update', 'explained', '--region', 'north', '--tier', 'test']);
      for (const size of SIZES) {
        await page.setViewportSize(size);
        await page.goto(site.url);
        assert.deepEqual(await shortened(page.locator('#incidents')), []);
      }

      await page.goto(`${site.url}/incidents?cluster=explained`);
      await follow(page, page.getByRole('link', { name: /^Runbook for explained/ }));
      await sees(page, 'MusterClusterRejected');

      await page.goto(`${site.url}/clusters/report?region=north,south`);
      for (const name of ['All clusters', 'Tier test', 'Region north']) assert.match(await row(page, name).innerText(), /1 cluster/);
    }),

    'console: a receiver shows its kind and its filter on a phone': () => visit(async (page) => {
      const receiver = { name: 'pocket', kind: 'NOTIFICATION_RECEIVER_KIND_WEBHOOK', urls: ['http://127.0.0.1:1/'], regions: ['nowhere'] };
      await site.call('muster.v1.Notification/Set', { receiver });
      await page.setViewportSize(NARROW['320 px']);
      await page.goto(`${site.url}/notifications`);
      const cells = page.getByRole('row', { name: /^pocket/ }).getByRole('cell');
      for (const name of [/^Webhook$/, /incidents in nowhere$/]) await assertReadable(cells.filter({ hasText: name }));
      await site.call('muster.v1.Notification/Remove', { name: 'pocket' });
    }),

    'console: the sign-in page leads to the manual, whose tables keep their headings on a phone': () => site.visit({}, async (page) => {
      await page.setViewportSize(NARROW['320 px']);
      await page.goto(site.url);
      await follow(page, link(page, 'Manual'));
      await assertReadable(button(page, 'Search'));

      await page.goto(`${site.url}/docs/concepts.md`);
      await assertReadable(page.locator('td').getByText('what stops').first());
    }),
  };
}
