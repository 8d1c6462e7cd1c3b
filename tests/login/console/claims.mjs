// A page claims only what has happened, and its way out of a conflict works.

import assert from 'node:assert/strict';

import { until } from '../replicas.mjs';
import { check } from './crawl.mjs';
import { USER, button, fill, follow, link, sees, signInAtProvider, text } from './site.mjs';

const ZONE = 'Asia/Tokyo';

export function claimScenarios(site, pictures) {
  const { group, front } = site;
  const asRoot = (flow) => site.visit({ token: site.root, timezoneId: ZONE }, flow);
  const inspect = async (page, name) => assert.deepEqual(await check(page, name, pictures), []);
  const silences = async (name) => (await site.call('muster.v1.Fleet/ListSilences', { name })).silences;

  /// Presses a button, and again if the form asks to confirm its preview.
  async function confirm(page, name) {
    await follow(page, button(page, name));
    if (await button(page, name).count() && !await page.getByRole('alert').count()) await follow(page, button(page, name));
  }

  /// The token of `muster login`.
  async function logInAtTerminal(page) {
    const { loginUrl, state } = await site.call('auth_v2.API/GetOIDCLogin');
    await page.goto(loginUrl);
    return (await site.call('auth_v2.API/Authenticate', { oidcState: state })).pachToken;
  }

  return {
    'console: an event names its incident, which alone says whether anybody was notified': () => asRoot(async (page) => {
      const { id } = await site.addIncident('unnoticed');
      const [words] = (await group.admin(['cluster', 'events', '--cluster', 'unnoticed'])).match(/\w+ incident \d+/);
      assert.ok(words.endsWith(` incident ${id}`), words);

      await page.goto(`${site.url}/events?cluster=unnoticed`);
      assert.ok((await text(page)).toLowerCase().includes(words));
      assert.doesNotMatch(await text(page), /notified/i);
      await follow(page, page.locator(`main a[href="/console/incidents/${id}"]`).first());
      // Earlier scenarios create a receiver, unless this one runs alone.
      const { receivers } = JSON.parse(await group.admin(['receiver', 'list', '-o', 'json']));
      assert.match(await text(page), receivers.length ? /\d+ delivered, \d+ waiting/ : /No receiver gets this incident/);
    }),

    'console: an outdated form signs out': () => asRoot(async (page) => {
      const second = await page.context().newPage();
      await second.goto((await group.admin(['console', '--no-browser'])).trim());
      await sees(second, 'Overview');

      await button(page, 'Sign out').click();
      await page.getByText('You are signed out').waitFor();
      await second.reload();
      await sees(second, 'Sign in to the console');
    }),

    "console: a user sees the present login, and ends a terminal's": () => site.visit({ timezoneId: ZONE }, async (page) => {
      await site.call('muster.v1.Provider/RevokeSessions', { user: USER });
      await page.goto(site.url);
      await signInAtProvider(page);
      await sees(page, 'Overview');
      const token = await logInAtTerminal(page);
      const works = async () => (await site.send('auth_v2.API/WhoAmI', {}, token)).ok;
      assert.ok(await works());

      await page.goto(`${site.url}/sessions`);
      await inspect(page, '/sessions, with a terminal');
      const logins = page.getByRole('row').filter({ hasText: 'End the login' });
      assert.deepEqual([await logins.count(), await logins.filter({ hasText: 'This one' }).count()], [2, 1]);
      await follow(page, logins.filter({ hasNotText: 'This one' }).getByRole('link'));
      await follow(page, button(page, 'End the session'));
      await sees(page, 'Your sessions');
      assert.ok(!await works());
    }),

    'console: a silence can be ended after a colleague has extended it': () => asRoot(async (page) => {
      await site.addCluster('contested');
      async function endAfterExtension(scope) {
        await site.call('muster.v1.Fleet/SetSilence', { name: 'contested', ...scope, duration: '3600s' });
        await page.goto(`${site.url}/maintenance`);
        await follow(page, link(page, 'End: contested'));
        await site.call('muster.v1.Fleet/SetSilence', { name: 'contested', ...scope, update: true, extension: '3600s' });
        await follow(page, button(page, 'End the silence'));
        return page.getByRole('alert').innerText();
      }

      assert.match(await endAfterExtension({ clusters: ['contested'] }), /no longer the one shown/);
      await confirm(page, 'End the silence');
      assert.deepEqual(await silences('contested'), []);

      assert.match(await endAfterExtension({ selector: 'team=contested' }), /Somebody else has changed/);
      await follow(page, link(page, 'Start again from the current state'));
      await confirm(page, 'End the silence');
      assert.deepEqual(await silences('contested'), []);
    }),

    'console: the preview of a schedule says that it starts at once': () => asRoot(async (page) => {
      await site.addCluster('hourly');
      const silence = { name: 'hourly', clusters: ['hourly'], timeZone: 'UTC', duration: '7200s' };
      const [earlier, later] = [23, 12].map((hours) => (new Date().getUTCHours() + hours) % 24);
      await site.call('muster.v1.Fleet/SetSilence', { ...silence, schedule: `0 ${later} * * *` });

      for (const [hour, startsAtOnce] of [[later, false], [earlier, true]]) {
        await page.goto(`${site.url}/maintenance`);
        await follow(page, link(page, 'Edit: hourly'));
        await fill(page, { schedule: `59 ${hour} * * *` });
        await follow(page, button(page, 'Save the silence'));
        assert.equal((await text(page)).includes('It starts at once'), startsAtOnce);
      }
      await inspect(page, '/maintenance/edit, at once');
      await confirm(page, 'Save the silence');
      assert.equal((await silences('hourly'))[0].waiting, false);
      await site.call('muster.v1.Fleet/EndSilence', { name: 'hourly', deleteSchedule: true });
    }),

    'console: a page promises no last known state that is too old to show': () => asRoot(async (page) => {
      const [survivor, ...others] = group.members;
      const { flags } = survivor;
      await group.kill(survivor);
      survivor.flags = [...flags, '--max-staleness', '5s'];
      await group.restart(survivor);
      survivor.flags = flags;
      await group.leader();
      front.only = survivor;
      await until('the survivor', async () => (await page.goto(`${site.url}/clusters`)).ok());

      await Promise.all(others.map((it) => group.kill(it)));
      try {
        await until('the end of the known state', async () => {
          await page.goto(`${site.url}/clusters`);
          return (await text(page)).includes('Not available');
        });
        const banner = await page.locator('#no-quorum').innerText();
        assert.match(banner, /--max-staleness/);
        assert.doesNotMatch(banner, /Pages show the last known state/);
        await inspect(page, '/clusters, without a known state');
      } finally {
        await group.kill(survivor);
        await Promise.all(group.members.map((it) => group.restart(it)));
        front.only = null;
      }
      await group.leader();
    }),
  };
}
