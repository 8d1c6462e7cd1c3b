// Changing what exists, in a time zone other than UTC.

import assert from 'node:assert/strict';

import { check } from './crawl.mjs';
import { button, checkbox, fill, follow, link, open, row, sees, text } from './site.mjs';

const ZONE = 'America/Chicago';

export function editingScenarios(site, pictures) {
  const visit = (flow) => site.visit({ token: site.root, timezoneId: ZONE }, flow);
  const silence = async (name) => (await site.call('muster.v1.Fleet/Summary')).maintenance.find((it) => it.name === name);
  const edit = (page, name) => follow(page, page.getByRole('link', { name: `Edit: ${name}`, exact: true }));
  // The first click may only show the effects.
  const save = async (page, name) => {
    await follow(page, button(page, name));
    if (await button(page, name).count() && !await page.getByRole('alert').count()) await follow(page, button(page, name));
  };

  return {
    'console: a planned and a recurring silence keep what is not edited': () => visit(async (page) => {
      await site.addCluster('edited');
      const start = (window, startAt) => site.call('muster.v1.Fleet/StartMaintenance', { window, startAt });
      await start({ name: 'move', clusters: ['edited'], end: '2099-01-14T05:30:00Z', reason: 'new disk' }, '2099-01-14T04:00:00Z');
      await start({ name: 'monthly', selector: 'team=none', schedule: '0 2 * * TUE#2', timeZone: 'Asia/Tokyo', duration: '7200s' });

      await open(page, 'Silences');
      assert.match(await row(page, 'move edited').innerText(), /2099-01-13 22:00 CST/);
      await edit(page, 'move');
      assert.deepEqual(await check(page, '/maintenance/edit', pictures), []);
      await fill(page, { start: '2099-01-20T22:00' });
      await save(page, 'Save the silence');
      assert.match(await page.getByRole('status').innerText(), /from Tue 2099-01-20 22:00 \(America\/Chicago\) until Tue 2099-01-20 23:30/);
      const { clusters, reason, waiting } = await silence('move');
      assert.deepEqual([clusters, reason, waiting], [['edited'], 'new disk', true]);

      await edit(page, 'monthly');
      await fill(page, { time: '04:30' });
      await save(page, 'Save the silence');
      const { selector, schedule, timeZone, duration } = await silence('monthly');
      assert.deepEqual([selector, schedule, timeZone, duration], ['team=none', '30 4 * * TUE#2', 'Asia/Tokyo', '7200s']);

      await edit(page, 'monthly');
      await start({ name: 'monthly', selector: 'team=other', schedule, timeZone, duration });
      await save(page, 'Save the silence');
      assert.match(await page.getByRole('alert').innerText(), /Somebody else has changed/);
      assert.equal((await silence('monthly')).selector, 'team=other');

      await follow(page, link(page, 'Start again from the current state'));
      await fill(page, { time: '05:30' });
      await save(page, 'Save the silence');
      const saved = await silence('monthly');
      assert.deepEqual([saved.selector, saved.schedule], ['team=other', '30 5 * * TUE#2']);
    }),

    'console: a receiver keeps its filters when its key is replaced': () => visit(async (page) => {
      const stored = async () => (await site.call('muster.v1.Notification/List')).receivers.find((it) => it.receiver.name === 'pager');
      const receiver = {
        name: 'pager', kind: 'NOTIFICATION_RECEIVER_KIND_PAGERDUTY', urls: ['http://127.0.0.1:1/enqueue'],
        minSeverity: 'critical', regions: ['nowhere'], selector: 'cluster:id=none,tier=production',
      };
      await site.call('muster.v1.Notification/Set', { receiver, credentials: { routingKey: 'first' } });
      const before = await stored();

      await open(page, 'Receivers');
      await edit(page, 'pager');
      await fill(page, { 'routing-key': 'second' });
      await save(page, 'Save the receiver');
      assert.equal(await page.getByRole('status').innerText(), 'pager is saved.');
      assert.deepEqual((await stored()).receiver, before.receiver);
      await site.call('muster.v1.Notification/Remove', { name: 'pager' });
    }),

    'console: a receiver shows its checked tier, and a second one widens it': () => visit(async (page) => {
      for (const tier of ['narrow', 'wide']) {
        await site.addCluster(`in-${tier}`);
        await site.group.admin(['cluster', 'update', `in-${tier}`, '--tier', tier]);
      }
      await site.group.admin(['receiver', 'create', 'slack', 'tiers', site.otherUrl, '--selector', 'tier=narrow']);

      await open(page, 'Receivers');
      await edit(page, 'tiers');
      assert.ok(await checkbox(page, 'tier=narrow').isChecked());
      await checkbox(page, 'tier=wide').check();
      await save(page, 'Save the receiver');
      await row(page, 'tiers 2 clusters').waitFor();
      await site.call('muster.v1.Notification/Remove', { name: 'tiers' });
    }),

    'console: a receiver is paused and resumed, and loses its token': () => visit(async (page) => {
      const stored = async () => (await site.call('muster.v1.Notification/List')).receivers.find((it) => it.receiver.name === 'resting');
      const receiver = { name: 'resting', kind: 'NOTIFICATION_RECEIVER_KIND_WEBHOOK', urls: [site.otherUrl], selector: 'team=none' };
      await site.call('muster.v1.Notification/Set', { receiver, credentials: { token: 'the-token' } });
      const before = await stored();

      await open(page, 'Receivers', 'Pause: resting');
      await save(page, 'Pause the receiver');
      assert.match(await row(page, 'resting').innerText(), /Paused.*team=none/s);

      await edit(page, 'resting');
      await checkbox(page, 'Remove the stored credentials (token)').check();
      await save(page, 'Save the receiver');
      assert.deepEqual([(await stored()).credentials, (await stored()).receiver.paused], [[], true]);

      await open(page, 'Receivers', 'Resume: resting');
      await save(page, 'Resume the receiver');
      assert.deepEqual((await stored()).receiver, before.receiver);
      await site.call('muster.v1.Notification/Remove', { name: 'resting' });
    }),

    'console: a role in one cluster needs four answers, despite the back button and a double click': () => visit(async (page) => {
      await site.addCluster('payroll-us');
      await open(page, 'Policies', 'Grant a role');
      await page.getByRole('combobox', { name: /^Who/ }).fill('grace@example.com');
      await checkbox(page, 'clusterAdmin').check();
      await page.getByRole('combobox', { name: /^Where/ }).fill('payroll-us');
      await page.getByLabel('For how long').selectOption('4 hours');
      await follow(page, button(page, 'Show the plan'));
      await page.goBack();
      assert.equal(await page.getByRole('combobox', { name: /^Where/ }).inputValue(), 'payroll-us');
      await follow(page, button(page, 'Show the plan'));
      assert.match(await text(page), /removed on .*America\/Chicago.* in 1 cluster: payroll-us/s);

      await button(page, 'Save the policy').dblclick();
      await sees(page, 'Policy grace-clusterAdmin');
      const { policies } = await site.call('muster.v1.Management/ListPolicies');
      const saved = policies.filter((it) => it.policy.name.startsWith('grace'));
      assert.deepEqual(saved.map((it) => it.policy.selector), ['cluster:id=payroll-us']);
    }),
  };
}
