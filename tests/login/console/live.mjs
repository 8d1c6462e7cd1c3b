// Open pages follow the fleet, also when replicas fail.

import assert from 'node:assert/strict';
import fs from 'node:fs';

import { until } from '../replicas.mjs';
import { link } from './site.mjs';

export function liveScenarios(site) {
  const { group, front } = site;
  return {
    'console: live updates keep typed text and continue after the leader is killed': () => site.visit({ token: site.root }, async (page) => {
      const leader = await group.leader();
      front.only = leader;
      await page.goto(`${site.url}/clusters`);
      let loads = 0;
      page.on('load', () => { loads += 1; });
      await page.keyboard.type('/half a na');
      await site.addCluster('before-the-failure');
      await link(page, 'before-the-failure').waitFor();

      // Until the load balancer notices, it responds with 502.
      await group.kill(leader);
      const offline = page.getByText('No connection to Muster');
      await offline.waitFor();
      front.only = null;
      await group.leader();
      await site.addCluster('after-the-failure');
      await link(page, 'after-the-failure').waitFor();
      await offline.waitFor({ state: 'hidden' });

      await page.keyboard.type('me');
      assert.equal(await page.getByLabel('Search').inputValue(), 'half a name');
      assert.equal(loads, 0);
      await group.restart(leader);
    }),

    'console: every kind of page notices a hanging replica within five seconds': () => site.visit({ token: site.root }, async (page) => {
      const leader = await group.leader();
      const follower = group.members.find((it) => it !== leader);
      const offline = page.getByText('No connection to Muster');
      // With `null`, the other replicas answer two of three requests.
      for (const [path, only] of ['', '/checklist', '/audit'].flatMap((it) => [[it, follower], [it, null]])) {
        front.only = only;
        await page.goto(site.url + path);
        follower.process.kill('SIGSTOP');
        // The test's own polling needs some time, too.
        await offline.waitFor({ timeout: 6000 }).finally(() => follower.process.kill('SIGCONT'));
        await offline.waitFor({ state: 'hidden' });
      }
      await page.getByText('Loaded at').waitFor();
    }),

    'console: the card, the list and the doctor call an empty backup damaged': () => site.visit({ token: site.root }, async (page) => {
      // The leader checks once in each heartbeat grace of a minute, and confirms its finding.
      await until('the warning', async () => {
        const [newest] = (await site.call('muster.v1.Backup/List')).backups;
        fs.truncateSync(group.file(`backups/${newest.name}`));
        await page.goto(`${site.url}/backups`);
        return await page.getByRole('rowheader', { name: `${newest.name} Damaged` }).count() > 0;
      }, 100_000);
      assert.match(await page.locator('.verdict.warn').innerText(), /The newest backup is damaged/);
      // The doctor shows what the replicas report, which they do once a problem has lasted.
      await until('the finding', async () => {
        await page.goto(`${site.url}/checklist`);
        return await page.getByText('.snap is damaged').count() > 0;
      }, 100_000);
      await site.call('muster.v1.Backup/Create');
    }),

    'console: ten windows are updated': () => site.visit({ token: site.root }, async (page) => {
      const windows = [page];
      while (windows.length < 10) {
        windows.push(await page.context().newPage());
        await windows.at(-1).goto(`${site.url}/clusters?text=in-all`);
      }
      await site.addCluster('in-all-windows');
      for (const other of windows.slice(1)) await link(other, 'in-all-windows').waitFor();
    }),

    'console: without a quorum it shows the age, and a token signs in': () => site.visit({ token: site.root }, async (page) => {
      await site.addCluster('remembered');
      const [survivor, ...others] = group.members;
      front.only = survivor;
      await page.goto(`${site.url}/clusters`);
      const banner = page.locator('#no-quorum');
      assert.equal(await banner.count(), 0);
      await Promise.all(others.map((it) => group.kill(it)));
      assert.match(await banner.innerText(), /no quorum\. Pages show the last known state, of .* \(\d+s ago\)/);
      assert.ok(await link(page, 'remembered').isVisible());

      await site.visit({ scripts: false, token: site.root }, async (second) => {
        assert.ok(await second.locator('#no-quorum').isVisible());
        assert.ok(await second.locator('#map').getByText('remembered').isVisible());
      });

      await Promise.all(others.map((it) => group.restart(it)));
      await until('the end of the warning', async () => await banner.count() === 0);
      front.only = null;
    }),
  };
}
