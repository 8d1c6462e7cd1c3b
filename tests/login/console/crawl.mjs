// Follows the console's links, and checks the accessibility of each kind of page.

import assert from 'node:assert/strict';

import axe from 'axe-core';

import { findings } from '../flows/accessibility.mjs';
import { checkCommand } from './commands.mjs';
import { MARKUP, button, enterToken, follow, link, menu, row } from './site.mjs';

export const LAPTOP = { width: 1280, height: 720 };
export const NARROW = { '200 % zoom': { width: 640, height: 360 }, '320 px': { width: 320, height: 720 } };
/// The crawl must find at least these.
const EXPECTED = [
  '/cluster', '/cluster/delete', '/maintenance/end', '/cluster/rotate', '/incidents/N', '/incidents/acknowledge', '/maintenance/start', '/audit',
  '/policies/edit', '/policies/remove', '/locks/user', '/locks/lock', '/locks/unlock', '/enrollment/revoke', '/users', '/checklist',
  '/users/user', '/review', '/access', '/events', '/license', '/clusters/report', '/maintenance/schedule', '/backups/create',
  '/notifications/edit', '/notifications/pause', '/notifications/test', '/notifications/remove',
  ...['webhook', 'slack', 'teams', 'pagerduty', 'email', 'alertmanager', 'watchdog'].map((kind) => `/notifications/new, ${kind}`),
];
const MENU_ENTRIES_MAX = 12;

/// Pages that differ only in their query or in a number are of one kind, but each kind of receiver has its own form.
function kindOf(url) {
  const { pathname, searchParams } = new URL(url);
  const path = pathname.replace(/^\/console/, '').replace(/\d+/g, 'N');
  return path === '/notifications/new' ? `${path}, ${searchParams.get('kind') ?? 'webhook'}` : path;
}

/// Asserts that an element can be read without scrolling sideways.
export async function assertReadable(element) {
  assert.ok(await element.isVisible(), `${element} is hidden`);
  const { x, width } = await element.boundingBox();
  assert.ok(x >= 0 && width > 1 && x + width <= element.page().viewportSize().width, `${element} spans ${x} to ${x + width} px`);
}

/// Creates what pages need to show their rows and actions.
async function populate(site) {
  const admin = (line) => site.group.admin(line.split(' '));
  for (const id of [MARKUP, 'muted', 'serviced']) await site.addCluster(id);
  await admin('cluster update muted --region eu --tier production');
  await admin('silence create muted --permanent');
  await admin('silence create upgrade serviced --for 2h');
  await admin(`receiver create webhook ops ${site.otherUrl}/hook`);
  await site.addRobot('backup', 'fleetViewer');
  await site.addIncident('failing');
  await site.addManagement('managed');
  await site.addPerson();
}

/// Returns what is wrong with the current page.
export async function check(page, name, pictures) {
  const found = [];
  const picture = (variant) => pictures
    && page.screenshot({ path: `${pictures}/${`console${name} ${variant}`.replace(/\W+/g, '-')}.png`, fullPage: true, caret: 'initial' });
  await page.waitForLoadState();
  for (const command of await page.locator('code').allTextContents()) found.push(...checkCommand(command));
  const constant = (await page.locator('body').innerText()).match(/\b(\d+ms|\d+h00m|LOST|MISSING|Cluster[A-Z]\w+|[A-Z]+_(UNKNOWN|AUTHORIZED))\b/);
  if (constant) found.push(`${name}: shows ${constant[0]}`);
  await page.evaluate(axe.source);
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    found.push(...(await findings(page)).map((it) => `${name}, ${colorScheme}: ${it}`));
    await picture(colorScheme);
  }
  for (const [variant, size] of Object.entries(NARROW)) {
    await page.setViewportSize(size);
    const excess = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
    if (excess > 0) found.push(`${name}, ${variant}: ${excess} px too wide`);
    await picture(variant);
  }
  await page.setViewportSize(LAPTOP);
  return found;
}

export function crawlScenarios(site, pictures) {
  return {
    'console: the menu has at most twelve entries beside Your clusters': () => site.visit({ token: site.root }, async (page) => {
      const entries = await menu(page).getByRole('link').allTextContents();
      assert.ok(entries.includes('Your clusters'), entries.join(', '));
      assert.ok(entries.includes('People') && entries.length - 1 <= MENU_ENTRIES_MAX, entries.join(', '));
    }),

    'console: a phone shows the findings of the review and a mistyped lock': () => site.visit({ scripts: false, token: site.root }, async (page) => {
      await site.addRobot('forever', 'debugger');
      await site.call('muster.v1.Management/LockUser', { user: 'mistyped@example.org' });
      await page.setViewportSize(NARROW['320 px']);
      await page.goto(`${site.url}/review`);
      const finding = page.getByRole('row').filter({ hasText: 'robot:forever' }).getByText(/token that never expires/).first();
      await assertReadable(finding);
      await follow(page, link(page, 'List each role'));
      await assertReadable(finding);

      await page.goto(`${site.url}/locks`);
      const lock = row(page, 'user:mistyped@example.org');
      await assertReadable(lock.getByText('Check the spelling'));
      await follow(page, lock.getByRole('link'));
      await assertReadable(page.getByText('Check the spelling').first());
    }),

    'console: a row of the review has two lines, however many roles it lists': () => site.visit({ token: site.root }, async (page) => {
      const roles = ['accessViewer', 'debugger', 'fleetViewer', 'identityAdmin', 'licenseAdmin', 'oidcAppAdmin', 'robotUser', 'secretAdmin'];
      await site.grant('robot:collector', ...roles);
      await page.setViewportSize(LAPTOP);
      await page.goto(`${site.url}/review`);
      const text = row(page, 'robot:collector').getByTitle(roles.map((role) => `${role} at Muster`).join('; '));
      const lines = await text.evaluate((it) => it.clientHeight / parseFloat(getComputedStyle(it).lineHeight));
      assert.equal(Math.round(lines), 2);
    }),

    'console: axe-core finds nothing, and no page scrolls sideways': () => site.visit({}, async (page) => {
      await populate(site);
      await page.goto(site.url);
      await enterToken(page, 'wrong');
      await page.getByRole('alert').waitFor();
      const found = await check(page, '/sign-in', pictures);
      await enterToken(page, site.root);
      await button(page, 'Sign out').waitFor();

      // The iteration includes what is added meanwhile.
      const cluster = (id) => `${site.url}/cluster?${new URLSearchParams({ id })}`;
      const queue = new Map([
        ['', site.url], ['/cluster', cluster(MARKUP)], ['/cluster, muted', cluster('muted')], ['/cluster, managed', cluster('managed')],
        ['/policies/access', `${site.url}/policies/access?principal=managed@example.org`],
      ]);
      for (const [kind, url] of queue) {
        const status = (await page.goto(url)).status();
        if (status !== 200) found.push(`${url}: status ${status}`);
        found.push(...await check(page, kind || '/overview', pictures));
        for (const next of await page.locator('a[href]').evaluateAll((links) => links.map((it) => it.href))) {
          const isPage = next.startsWith(site.url) && !/\.|^\/runbooks/.test(kindOf(next));
          if (isPage && !queue.has(kindOf(next))) queue.set(kindOf(next), next);
        }
      }

      assert.equal((await page.goto(`${site.url}/unknown`)).status(), 404);
      found.push(...await check(page, '/unknown', pictures));
      assert.ok(!found.length, found.join('\n'));
      assert.deepEqual(EXPECTED.filter((it) => !queue.has(it)), []);
    }),
  };
}
