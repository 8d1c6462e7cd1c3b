// One-time codes after the password of a directory. They come from `oathtool`.

import assert from 'node:assert/strict';

import { startDeviceLogin } from './sign-in.mjs';

export function totpScenarios(site, server, visit) {
  const { group, wiki } = site;
  const connector = { id: 'codes', type: 'ldap', config: { ...server.connectors[0].config, requireTOTP: true } };
  let key;

  async function enterCode(visitor, time) {
    const code = await server.run('oathtool', ['--totp', '--base32', '--now', time, key]);
    await visitor.page.getByLabel('Six-digit code').fill(code.trim().replace(/^.../, '$& '));
    await visitor.press('Sign in');
  }

  async function startEnrollment(visitor) {
    await visitor.signIn(server, connector);
    await visitor.sees('Set up one-time codes');
    key = await visitor.page.locator('#key').innerText();
  }

  const application = () => visit({ scripts: false }, async (visitor) => {
    await visitor.page.goto(wiki.url);
    await startEnrollment(visitor);
    await site.withLeaderFailure('POST /auth/codes/login', async () => {
      await enterCode(visitor, 'now');
      await visitor.sees('Wiki: signed in');
    });
    assert.deepEqual((await wiki.client.refresh(wiki.tokens)).claims().amr, ['pwd', 'otp', 'mfa']);
  });

  const terminal = () => visit({ scripts: false }, async (visitor) => {
    const leader = await group.leader();
    const login = await group.login('terminal-codes', group.members.find((it) => it !== leader).at);
    await visitor.page.goto(login.url);
    await visitor.signIn(server, connector);
    await visitor.sees('Enter your one-time code');
    await site.withLeaderFailure('POST /auth/codes/login', async () => {
      // The current code is used up.
      await enterCode(visitor, '30 seconds');
      await visitor.sees('You are signed in');
      assert.equal((await login.ended).code, 0);
    });
  });

  const device = () => visit({ scripts: false }, async (visitor) => {
    const { login, code } = await startDeviceLogin(group, 'device-codes', group.members[0]);
    await visitor.page.goto(login.url);
    await visitor.page.getByLabel('Code').fill(code);
    await visitor.press('Continue');
    await visitor.press('Sign in this device');
    await startEnrollment(visitor);
    await enterCode(visitor, 'now');
    await visitor.sees('Your device is signed in');
    assert.equal((await login.ended).code, 0);
  });

  const formPost = () => visit({ scripts: true }, async (visitor) => {
    await visitor.page.goto(`${wiki.url}/?response_mode=fragment`);
    await visitor.sees('Wiki: invalid_request');
    await visitor.page.goto(`${wiki.url}/?response_mode=form_post`);
    await visitor.signIn(server, connector);
    await enterCode(visitor, '30 seconds');
    await visitor.sees('Wiki: signed in');
    assert.equal(wiki.callbackMethod, 'POST');
  });

  const slowConsole = () => visit({ scripts: false }, async (visitor) => {
    // Muster treats a login that it has never started like one that has expired.
    const started = await visitor.page.request.get(new URL('/console/sign-in/provider', site.balancer.url).href, { maxRedirects: 0 });
    const url = new URL(started.headers().location);
    const state = [...url.searchParams.get('state')].reverse().join('');
    url.searchParams.set('state', state);
    const cookie = (await visitor.page.context().cookies()).find((it) => it.name.includes('console-login'));
    await visitor.page.context().addCookies([{ ...cookie, value: Buffer.from(`${state} /console`).toString('base64url') }]);

    await visitor.page.goto(url.href);
    await startEnrollment(visitor);
    await enterCode(visitor, 'now');
    await visitor.page.locator('form.account').waitFor({ state: 'attached' });
  });

  return {
    'one-time codes: an application, the command line and a device, the leader fails after the password': async () => {
      await site.addConnector(connector);
      await application();
      await terminal();
      await group.admin(['user', 'reset-totp', server.user.login]);
      await device();
      await group.admin(['user', 'reset-totp', server.user.login]);
      await slowConsole();
      await formPost();
    },
  };
}
