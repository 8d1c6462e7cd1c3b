// A button changes only its row, and the pages agree with each other and with the commands.

import assert from 'node:assert/strict';
import http from 'node:http';

import { until } from '../replicas.mjs';
import { NARROW, check } from './crawl.mjs';
import { USER, button, fill, follow, link, open, row, sees, signInAtProvider, text } from './site.mjs';

export function oneStoryScenarios(site, pictures) {
  const { group, front } = site;
  const asRoot = (flow) => site.visit({ token: site.root }, flow);
  const inspect = async (page, name) => assert.deepEqual(await check(page, name, pictures), []);

  async function silenceEnds(name) {
    const { silences } = await site.call('muster.v1.Fleet/ListSilences', { name });
    return Object.fromEntries(silences.flatMap((it) => it.clusters.map((id) => [id, Date.parse(it.end)])));
  }

  /// Presses a button, and again if the form asks to confirm its preview.
  async function confirm(page, name) {
    await follow(page, button(page, name));
    if (await button(page, name).count() > 0) await follow(page, button(page, name));
  }

  return {
    'console: extending and ending a silence changes only its row': () => asRoot(async (page) => {
      for (const [id, duration] of [['disk-a', '28800s'], ['disk-b', '7200s']]) {
        await site.addCluster(id);
        await site.call('muster.v1.Fleet/SetSilence', { name: 'disk', clusters: [id], duration });
      }
      const before = await silenceEnds('disk');

      await page.goto(`${site.url}/cluster?id=disk-b`);
      await follow(page, link(page, 'Extend: disk'));
      await confirm(page, 'Extend');
      await sees(page, 'disk-b');
      assert.deepEqual(await silenceEnds('disk'), { ...before, 'disk-b': before['disk-b'] + 3_600_000 });

      await follow(page, link(page, 'End: disk'));
      const form = page.url();
      await confirm(page, 'End the silence');
      assert.match(await text(page), /has ended for disk-b/);
      assert.deepEqual(await silenceEnds('disk'), { 'disk-a': before['disk-a'] });

      // An outdated link must not lead to the other row.
      await page.goto(form);
      await sees(page, 'Not found');
      await site.call('muster.v1.Fleet/EndSilence', { name: 'disk' });
    }),

    'console: a preview has the whole scope and three starts': () => asRoot(async (page) => {
      for (const id of ['patched-a', 'patched-b']) await site.addCluster(id);
      await site.call('muster.v1.Fleet/SetSilence', { name: 'patches', clusters: ['patched-a'], schedule: '0 2 1 * *', duration: '3600s' });
      await open(page, 'Silences');
      assert.equal((await page.getByRole('row').filter({ hasText: 'patches' }).innerText()).match(/-01 02:00/g).length, 3);
      await inspect(page, '/maintenance, with a schedule');

      await follow(page, link(page, 'Edit: patches'));
      await fill(page, { clusters: 'patched-a, patched-b', schedule: '0 3 1 * *' });
      await follow(page, button(page, 'Save the silence'));
      const preview = await text(page);
      assert.match(preview, /covers 2 clusters\. It gains 1 cluster: patched-b\. It keeps 1 cluster: patched-a/);
      assert.equal(preview.match(/-01 03:00 \(UTC\)/g).length, 3);
      await inspect(page, '/maintenance/edit, preview');
      await site.call('muster.v1.Fleet/EndSilence', { name: 'patches', deleteSchedule: true });
    }),

    'console: a notice names who has acknowledged first, and does not stay': () => asRoot(async (page) => {
      const { id } = await site.addIncident('acknowledged-twice');
      const colleague = await site.addRobot('quicker', 'onCall');
      assert.ok((await site.send('muster.v1.Incident/Acknowledge', { ids: [id] }, colleague)).ok);
      assert.match(await group.admin(['incident', 'ack', id]), /already acknowledged by robot:quicker/);

      await page.clock.install();
      await page.goto(`${site.url}/incidents/acknowledge?id=${id}&next=/console/incidents`);
      await confirm(page, 'Acknowledge');
      const notice = page.locator('#notice');
      assert.equal(await notice.innerText(), `Incident ${id} was already acknowledged by robot:quicker.`);
      await page.clock.fastForward(31_000);
      await notice.waitFor({ state: 'detached' });
    }),

    'console: an administrator revokes one token of a robot': () => asRoot(async (page) => {
      const tokens = [await site.addRobot('twice', 'fleetViewer'), await site.addRobot('twice', 'fleetViewer')];
      const listed = (await site.call('muster.v1.Management/ListTokens', { owner: 'robot:twice' })).tokens;
      const { id } = listed.toSorted((a, b) => a.issueNumber - b.issueNumber)[0];
      await page.goto(`${site.url}/access?text=${id}`);
      assert.match(await row(page, `robot:twice (${id})`).innerText(), /issued .* by pach:root\s+(never )?expires/);
      await inspect(page, '/access, one token');

      await follow(page, link(page, `Revoke of robot:twice (${id})`));
      await inspect(page, '/access/revoke-token');
      await follow(page, button(page, 'Revoke the token'));
      const works = async (token) => (await site.send('auth_v2.API/WhoAmI', {}, token)).ok;
      assert.deepEqual(await Promise.all(tokens.map(works)), [false, true]);
    }),

    'console: a user without a role ends one of their sessions on a phone': () => site.visit({}, async (page) => {
      const sessions = async () => (await site.call('muster.v1.Provider/ListSessions', { user: USER })).sessions.map((it) => it.id);
      await site.call('muster.v1.Provider/RevokeSessions', { user: USER });
      await site.addPerson();
      const [other] = await sessions();
      await site.grant(USER);
      try {
        await page.setViewportSize(NARROW['320 px']);
        await page.goto(`${site.url}/your-clusters`);
        await signInAtProvider(page);
        await sees(page, 'Your clusters');
        await button(page, 'Menu').click();
        await open(page, 'Your clusters', 'Your sessions');
        assert.match(await text(page), /127\.0\.0\.1/);
        await inspect(page, '/sessions');

        await follow(page, page.locator(`a[href*="id=${other}"]`));
        await inspect(page, '/sessions/end');
        await follow(page, button(page, 'End the session'));
        await sees(page, 'Your sessions');
        const left = await sessions();
        assert.deepEqual([left.length, left.includes(other)], [1, false]);
      } finally {
        await site.grant(USER, 'fleetViewer');
      }
    }),

    "console: a receiver's state has its last test": () => asRoot(async (page) => {
      let status = 200;
      const webhook = http.createServer((_, response) => response.writeHead(status).end());
      await new Promise((done) => webhook.listen(0, '127.0.0.1', done));
      const url = `http://127.0.0.1:${webhook.address().port}`;
      await group.admin(['receiver', 'create', 'webhook', 'tested', url, '--selector', 'team=nobody']);
      for (const [answer, isFailing] of [[500, true], [200, false]]) {
        status = answer;
        await site.call('muster.v1.Notification/Test', { name: 'tested' });
        await open(page, 'Receivers');
        const state = await page.getByRole('row').filter({ hasText: 'tested' }).innerText();
        assert.equal(state.includes('Failing'), isFailing, state);
        assert.match(state, /just now|\ds ago/);
      }
      await group.admin(['receiver', 'delete', 'tested', '--yes']);
      webhook.close();
    }),

    'console: without a quorum, counts, rows and commands keep the last known state': () => asRoot(async (page) => {
      const id = 'punctual';
      await site.addCluster(id);
      const beat = () => site.send('license_v2.API/Heartbeat', { id, secret: site.secrets.get(id), version: '2.11.0' });
      await group.admin(['cluster', 'update', id, '--interval', '3s', '--yes']);
      await beat();
      const [survivor, ...others] = group.members;
      front.only = survivor;
      await Promise.all(others.map((it) => group.kill(it)));
      try {
        // By then, the heartbeat's grace of a minute is over.
        await until('an old state', async () => {
          await page.waitForTimeout(5000);
          await page.goto(`${site.url}/clusters?state=up&text=${id}`);
          return /\(1m[1-5]\ds ago\)/.test(await text(page));
        }, 120_000);
        assert.match(await page.getByRole('row').filter({ hasText: id }).innerText(), /\bUp\b/);
        await inspect(page, '/clusters, without a quorum');
        await page.goto(`${site.url}/cluster?id=${id}`);
        assert.doesNotMatch(await text(page), /silent|Unknown since|missed heartbeat/);
        await inspect(page, '/cluster, without a quorum');
        await page.goto(site.url);
        await inspect(page, '/, without a quorum');

        const listed = JSON.parse(await group.admin(['--staleness', '10m', 'cluster', 'list', '-o', 'json']));
        assert.equal(listed.clusters.find((it) => it.id === id).liveness, 'up');
      } finally {
        await Promise.all(others.map((it) => group.restart(it)));
        front.only = null;
      }
      await group.leader();
      await site.call('license_v2.API/DeleteCluster', { id });
    }),
  };
}
