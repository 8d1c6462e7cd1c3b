// The flows that run with each server.

import assert from 'node:assert/strict';

import { until } from '../replicas.mjs';
import { BESIDE_OTHERS } from './site.mjs';

export function signInScenarios(site, server, visit) {
  const { group, wiki, notebook } = site;
  const { user, connectors } = server;

  function assertUser(tokens) {
    const { email, groups } = tokens.claims();
    assert.deepEqual({ email, groups: groups?.toSorted() }, { email: user.email, groups: user.groups });
  }

  async function assertTerminalUser({ ended, who }) {
    const { code, stderr } = await ended;
    assert.equal(code, 0, stderr);
    assert.equal((await group.whoami(who)).username, `user:${user.email}`);
    const groups = (await group.run(['auth', 'get-groups'], who)).trim().split('\n').sort();
    assert.deepEqual(groups, user.groups.map((it) => `group:${it}`));
  }

  /// The response came from another site, as configured, and does not work again.
  async function assertSamlResponse({ requests, page }, connector) {
    const request = requests.find((it) => it.method() === 'POST' && it.url() === `${site.url}/callback`);
    assert.equal(await request.headerValue('sec-fetch-site'), 'cross-site');
    const form = request.postDataJSON();
    assert.equal(atob(form.SAMLResponse).includes('EncryptedAssertion'), connector.isEncrypted);
    const again = await page.request.post(request.url(), { form, maxRedirects: 0 });
    assert.equal(again.status(), 400);
    assert.match(await again.text(), /This sign-in is no longer valid/);
  }

  const application = (connector) => visit({ scripts: true }, async (visitor) => {
    await site.withLeaderFailure(connector.failAt, async () => {
      await visitor.page.goto(wiki.url);
      await visitor.signIn(server, connector);
      await visitor.sees('Wiki: signed in');
      assertUser(wiki.tokens);
      if (connector.type === 'saml') await assertSamlResponse(visitor, connector);
      assertUser(await wiki.client.refresh(wiki.tokens));
    });
  });

  const session = (connector) => visit({ scripts: false }, async (visitor) => {
    const { page } = visitor;
    await page.goto(wiki.url);
    await visitor.signIn(server, connector);
    await visitor.sees('Wiki: signed in');

    visitor.requests = [];
    await page.goto(`${notebook.url}/?scope=openid+email+groups`);
    await visitor.sees('Notebook: signed in');
    assertUser(notebook.tokens);
    assert.deepEqual(visitor.requests.map((it) => new URL(it.url()).origin), [notebook.url, site.url, notebook.url]);
    // For a refresh token, Muster may ask the provider, but not the user.
    await page.goto(notebook.url);
    await visitor.sees('Notebook: signed in');
    assertUser(await notebook.client.refresh(notebook.tokens));

    const { sid } = wiki.tokens.claims();
    assert.ok(sid && !wiki.ended.has(sid));
    await site.withLeaderFailure('GET /logout', async () => {
      await page.getByRole('link', { name: 'Sign out' }).click();
      await visitor.sees('Notebook: signed out');
      await until('the back-channel logout', () => wiki.ended.has(sid));
    });
    await page.goto(`${wiki.url}/?prompt=none`);
    await visitor.sees('Wiki: login_required');
    await page.goto(wiki.url);
    assert.match(await page.getByRole('listitem').first().innerText(), new RegExp(`^${connector.id}\\s+Last used$`));
  });

  const terminal = (connector) => visit({ scripts: true }, (visitor) => site.withLeaderFailure(connector.failAt, async (survivor) => {
    const login = await group.login(`terminal-${connector.id}`, survivor.at);
    await visitor.page.goto(login.url);
    await visitor.signIn(server, connector);
    await visitor.sees('You are signed in');
    await assertTerminalUser(login);
  }));

  const device = (connector) => visit({ scripts: false }, (visitor) => site.withLeaderFailure('POST /auth', async (survivor) => {
    const { login, code } = await startDeviceLogin(group, `device-${connector.id}`, survivor);
    await visitor.page.goto(login.url);
    await visitor.page.getByLabel('Code').fill(code);
    await visitor.press('Continue');
    await visitor.press('Sign in this device');
    await visitor.signIn(server, connector);
    await visitor.sees('Your device is signed in');
    await assertTerminalUser(login);
  }));

  const portal = (connector) => visit({ scripts: true }, async (visitor) => {
    const { id, config } = connector;
    const portalApplicationURL = `${wiki.url}/?connector_id=${id}`;
    await group.admin(['idp', 'update-connector', '--config', '-'], JSON.stringify({ id, version: 1, config: { ...BESIDE_OTHERS, ...config, portalApplicationURL } }));
    wiki.tokens = null;
    await visitor.page.goto(server.portal(`${site.url}/callback`));
    await server.enterPassword(visitor.page);
    await visitor.sees('Wiki: signed in');
    assertUser(wiki.tokens);
  });

  const scenarios = {};
  const add = (name, flow, connector) => { scenarios[`${connector.id}: ${name}`] = () => flow(connector); };
  for (const connector of connectors) add(`sign-in and refresh, the leader fails at ${connector.failAt}`, application, connector);
  // The last connector of each type. For SAML, it has the POST binding, on which scripts have an effect.
  for (const connector of new Map(connectors.map((it) => [it.type, it])).values()) {
    add('a second application and logout without scripts, the leader fails', session, connector);
    add('the command line, the leader fails', terminal, connector);
    add('a device without scripts, the leader fails', device, connector);
  }
  if (server.portal) add('a sign-in that starts at the provider', portal, connectors[0]);
  return scenarios;
}

/// Runs `muster auth login --device` until it has printed the code.
export async function startDeviceLogin(group, name, member) {
  const login = await group.login(name, member.at, '--device');
  return { login, code: await until('the user code', () => login.output().match(/enter the code (\S+)\n/)?.[1]) };
}
