// What the console refuses.

import assert from 'node:assert/strict';

import { button, link, sees } from './site.mjs';

const formToken = (page) => page.locator('[name=form-token]').first().inputValue();

export function guardScenarios(site) {
  const deletion = (id) => `${site.url}/cluster/delete?id=${id}`;

  async function assertRefused(response, text, id) {
    assert.equal(response.status(), 403);
    assert.match(await response.text(), text);
    assert.ok(await site.hasCluster(id));
  }

  /// Only the console's own form deletes the cluster.
  async function assertOnlyOwnForm(page, id) {
    await site.addCluster(id);
    await page.goto(deletion(id));
    const token = await formToken(page);
    const headers = { origin: site.front.url };
    for (const wrong of [{}, { 'form-token': '0'.repeat(token.length) }]) {
      await assertRefused(await page.request.post(deletion(id), { headers, form: { confirmation: id, ...wrong } }), /form is outdated/, id);
    }

    site.otherPage = `<form method="post" action="${deletion(id)}">
      <input name="form-token" value="${token}"><input name="confirmation" value="${id}"><button>Send</button></form>`;
    await page.goto(site.otherUrl);
    const [response] = await Promise.all([page.waitForResponse(deletion(id)), button(page, 'Send').click()]);
    await sees(page, 'Not allowed');
    await assertRefused(response, /another website/, id);

    await page.goto(deletion(id));
    await page.getByLabel(`Type ${id} to confirm`).fill(id);
    await button(page, 'Delete the cluster').click();
    await sees(page, 'Clusters');
    assert.ok(!await site.hasCluster(id));
  }

  return {
    async 'console: a fleetViewer sees pages but no actions'() {
      const incident = await site.addIncident('watched');
      await site.addManagement('watched-too');
      const actions = /^(Acknowledge|Create|Delete|Edit|Grant|Lock |Remove|Revoke|Rotate|Silence$|Silence for|Unlock)/;
      const paths = [
        '', '/cluster?id=watched', '/incidents', `/incidents/${incident.id}`, '/cluster?id=watched-too', '/policies',
        '/policies/policy?name=watched-too', '/policies/access?principal=watched-too@example.org', '/locks',
        '/locks/user?user=locked-watched-too@example.org', '/enrollment',
      ];
      const withActions = async (page) => {
        const found = [];
        for (const path of paths) {
          assert.equal((await page.goto(site.url + path)).status(), 200, path);
          assert.match(await page.locator('main').innerText(), /watched/);
          if (await page.getByRole('link', { name: actions }).count()) found.push(path);
        }
        return found;
      };
      await site.visit({ scripts: false, token: site.root }, async (page) => assert.deepEqual(await withActions(page), paths));
      await site.visit({ scripts: false, token: await site.addRobot('viewer', 'fleetViewer') }, async (page) => {
        assert.deepEqual(await withActions(page), []);
        const form = { 'form-token': await formToken(page), confirmation: 'watched' };
        const others = [
          `/incidents/acknowledge?id=${incident.id}`, '/policies/remove?name=watched-too', '/locks/lock?user=watched',
          '/enrollment/token?seconds=60&uses=1', '/enrollment/cluster?id=a&url=https://a.example', '/backups/create',
        ];
        for (const url of [deletion('watched'), ...others.map((it) => site.url + it)]) {
          await assertRefused(await page.request.post(url, { form }), /You need the role/, 'watched');
        }
        assert.equal((await site.incident('watched')).acknowledgement, undefined);
      });
    },

    async 'console: the menu has only pages that the role may see'() {
      for (const [role, wanted] of [['pachdLogReader', 'Audit log'], ['idpAdmin', 'Sign-in'], ['accessViewer', 'People'], ['licenseAdmin', 'Clusters']]) {
        const firstPage = ['licenseAdmin', 'accessViewer'].includes(role) ? 'Overview' : 'Your clusters';
        await site.visit({ scripts: false, token: await site.addRobot(`menu-${role}`, role), firstPage }, async (page) => {
          const links = page.locator('nav[aria-label=Pages] a');
          assert.ok((await links.allTextContents()).includes(wanted), role);
          if (firstPage !== 'Overview') {
            await page.goto(`${site.url}/clusters`);
            await page.locator('main').getByRole('link', { name: wanted }).waitFor();
          }
          for (const url of await links.evaluateAll((all) => all.map((one) => one.href))) {
            assert.equal((await page.goto(url)).status(), 200, `${role} ${url}`);
          }
        });
      }
    },

    'console: a form needs its token and its origin': () => site.visit({ token: site.root }, (page) => assertOnlyOwnForm(page, 'guarded')),

    'console: a form needs its token and its origin while auth is off': () => site.visit({}, async (page) => {
      // No command may turn auth off while this setting owns the root token.
      const { group } = site;
      delete group.environment.ACTIVATE_AUTH;
      for (const member of group.members) {
        await group.kill(member);
        await group.restart(member);
      }
      await site.call('auth_v2.API/Deactivate');
      await page.goto(site.url);
      await link(page, 'Auth is off').waitFor();
      await assertOnlyOwnForm(page, 'open');
    }),
  };
}
