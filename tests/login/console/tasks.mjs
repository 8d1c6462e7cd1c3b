// What operators do in the console.

import assert from 'node:assert/strict';
import fs from 'node:fs';

import { MARKUP, button, link, sees } from './site.mjs';

const TABS_MAX = 100;

async function tabTo(page, element) {
  await element.waitFor();
  await page.waitForLoadState();
  for (let presses = 0; presses < TABS_MAX; presses += 1) {
    await page.keyboard.press('Tab');
    if (await element.and(page.locator(':focus-visible')).count()) return;
  }
  assert.fail(`the keyboard does not reach ${element}`);
}

/// Types `text` at an element and presses Enter, with the keyboard only.
async function enter(page, element, text = '') {
  await tabTo(page, element);
  await page.keyboard.type(text);
  await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);
}

export function taskScenarios(site) {
  const visit = (scripts, flow) => site.visit({ scripts, token: site.root }, flow);
  return {
    'console: acknowledge an incident with the keyboard and without scripts': () => visit(false, async (page) => {
      await site.addIncident('noisy');
      await enter(page, link(page, 'Incidents'));
      const action = page.getByRole('link', { name: /^Acknowledge noisy/ });
      await enter(page, action);
      assert.equal((await site.incident('noisy')).acknowledgement, undefined);
      await enter(page, page.getByLabel('Note'), '<b>on it</b>');
      await sees(page, 'Incidents');
      assert.equal(await page.getByRole('status').innerText(), 'You have acknowledged 1 incident.');
      await page.getByText('Acknowledged by pach:root: <b>on it</b>').waitFor();
      assert.equal(await action.count(), 0);
      assert.equal((await site.incident('noisy')).acknowledgement.note, '<b>on it</b>');
    }),

    'console: delete a cluster with the keyboard and without scripts': () => visit(false, async (page) => {
      await site.addCluster('retired');
      await enter(page, link(page, 'Clusters'));
      await enter(page, link(page, 'retired'));
      await enter(page, link(page, 'Delete'));
      assert.match(await page.locator('main').innerText(), /locks out all users/);
      const name = page.getByLabel('Type retired to confirm');
      await enter(page, name, 'retire');
      assert.match(await page.getByRole('alert').innerText(), /not the name/);
      assert.ok(await site.hasCluster('retired'));
      // The Tab key selects the previous text.
      await enter(page, name, 'retired');
      assert.equal(await page.getByRole('status').innerText(), 'retired is deleted.');
      assert.equal(await link(page, 'retired').count(), 0);
      assert.ok(!await site.hasCluster('retired'));
    }),

    'console: forms say what they would replace, and when nothing was changed': () => visit(false, async (page) => {
      const send = (name) => Promise.all([page.waitForEvent('load'), button(page, name).click()]);
      const { id } = await site.addIncident('contested');
      await page.goto(`${site.url}/incidents/acknowledge?id=${id}`);
      await site.call('muster.v1.Incident/Acknowledge', { ids: [id], note: 'mine' });
      await page.getByLabel('Note').fill('later');
      await send('Acknowledge');
      assert.match(await page.getByLabel('Effects').innerText(), /Acknowledged by pach:root: mine/);
      assert.equal((await site.incident('contested')).acknowledgement.note, 'mine');

      await site.addRobot('typed', 'debugger');
      await page.goto(`${site.url}/access/roles`);
      await page.getByLabel('User, group or robot').fill('robot:typed');
      await page.getByLabel('licenseAdmin').check();
      await send('Set the roles');
      assert.match(await page.getByLabel('Effects').innerText(), /robot:typed loses the role debugger/);
      await send('Set the roles');
      assert.equal(await page.getByRole('status').innerText(), 'robot:typed has got licenseAdmin, and has lost debugger.');

      await page.goto(`${site.url}/cluster/silence?id=contested`);
      await page.context().clearCookies();
      await send('Create the silence');
      assert.match(await page.locator('main').innerText(), /Nothing was changed: your session had ended/);
    }),

    'console: a phone has a menu, and the chosen theme stays': () => visit(false, async (page) => {
      assert.ok(!await button(page, 'Menu').isVisible());
      await page.setViewportSize({ width: 320, height: 720 });
      await button(page, 'Menu').click();
      await Promise.all([page.waitForEvent('load'), button(page, 'Dark').click()]);
      await button(page, 'Menu').click();
      await link(page, 'Receivers').click();
      await sees(page, 'Receivers');
      await page.waitForLoadState();
      assert.equal(await page.evaluate(() => getComputedStyle(document.body).colorScheme), 'dark');
    }),

    'console: markup in a cluster ID stays text in pages and CSV': () => visit(true, async (page) => {
      const incident = await site.addIncident(MARKUP);
      const assertText = async () => {
        assert.ok((await page.locator('main').innerText()).includes(MARKUP), page.url());
        assert.equal(await page.locator('#injected').count(), 0, page.url());
      };
      for (const path of ['', '/incidents', `/incidents/${incident.id}`, '/events', '/clusters']) {
        await page.goto(site.url + path);
        await assertText();
      }
      await page.getByLabel('Search').fill(MARKUP);
      await Promise.all([page.waitForEvent('load'), button(page, 'Filter').click()]);
      assert.equal(await page.getByLabel('Search').inputValue(), MARKUP);
      await link(page, MARKUP).click();
      await sees(page, MARKUP);
      await assertText();
      await link(page, 'Delete').click();
      await sees(page, `Delete ${MARKUP}`);
      await assertText();

      for (const path of ['/clusters', '/events']) {
        await page.goto(site.url + path);
        const [download] = await Promise.all([page.waitForEvent('download'), link(page, 'Export CSV').click()]);
        const csv = fs.readFileSync(await download.path(), 'utf8');
        assert.ok(csv.includes(`"'${MARKUP.replaceAll('"', '""')}"`), csv);
        assert.doesNotMatch(csv, /(^|,)"?=/m);
      }
    }),
  };
}
