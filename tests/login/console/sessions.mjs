// How a session of the console starts and ends.

import assert from 'node:assert/strict';

import { USER, button, enterToken, link, sees, signInAtProvider } from './site.mjs';

const SIGN_IN = 'Sign in to the console';

const principal = (page) => page.locator('.account span').innerText();

export function sessionScenarios(site) {
  return {
    'console: the provider signs in and returns to the requested page': () => site.visit({ scripts: false }, async (page) => {
      await page.goto(`${site.url}/clusters?text=pay`);
      await signInAtProvider(page);
      await sees(page, 'Clusters');
      assert.equal(page.url(), `${site.url}/clusters?text=pay`);
      assert.equal(await principal(page), USER);
    }),

    'console: a token signs in, and signing out ends the session at all replicas': () => site.visit({ scripts: false }, async (page) => {
      await page.goto(site.url);
      await enterToken(page, 'wrong');
      assert.match(await page.getByRole('alert').innerText(), /unknown, revoked or expired/);
      await enterToken(page, site.root);
      await sees(page, 'Overview');
      assert.equal(await principal(page), 'pach:root');
      const cookies = await page.context().cookies();
      const session = cookies.find((it) => it.name.startsWith('__Host-muster-console-session'));
      assert.ok(session.httpOnly && session.secure);
      assert.ok(!Buffer.from(session.value, 'base64url').includes(site.root));

      const titles = async () => {
        const found = [];
        for (const member of site.group.members) {
          site.front.only = member;
          await page.goto(site.url);
          found.push(await page.locator('h1').innerText());
        }
        site.front.only = null;
        return found;
      };
      assert.deepEqual(await titles(), Array(3).fill('Overview'));
      await button(page, 'Sign out').click();
      await page.getByText('You are signed out').waitFor();
      await page.context().addCookies(cookies);
      assert.deepEqual(await titles(), Array(3).fill(SIGN_IN));
    }),

    async 'console: the link of muster console works once'() {
      const url = (await site.group.admin(['console', '--no-browser'])).trim();
      assert.ok(url.startsWith(`${site.url}/`), url);
      await site.visit({}, async (page) => {
        await page.goto(url);
        await sees(page, 'Overview');
        assert.equal(page.url(), site.url);
        assert.equal(await principal(page), 'pach:root');
      });
      await site.visit({}, async (page) => {
        await page.goto(url);
        assert.match(await page.getByRole('alert').innerText(), /used already/);
        await page.goto(site.url);
        await sees(page, SIGN_IN);
      });
    },

    async 'console: revoking the token ends the session of an open page'() {
      const token = await site.addRobot('leaver', 'fleetViewer');
      await site.visit({ token }, async (page) => {
        await site.call('auth_v2.API/RevokeAuthToken', { token });
        await site.addCluster('after-the-session');
        await page.getByText('Your session has ended').waitFor();
        assert.equal(await page.getByText('after-the-session').count(), 0);
        await link(page, 'Sign in again').click();
        await sees(page, SIGN_IN);
      });
    },
  };
}
