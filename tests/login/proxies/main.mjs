// Everything at one address, as docs/guides/one-port.md describes: main.mjs MUSTER REPOSITORY 'PROXY …' [TEST …]

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';

import { chromium } from 'playwright-core';

import { USER, button, link, sees } from '../console/site.mjs';
import { Visitor } from '../flows/visitor.mjs';
import { Group, freePorts, until } from '../replicas.mjs';
import { runScenarios } from '../scenarios.mjs';
import { Client } from './client.mjs';
import { FRONTS, sharedFlags } from './fronts.mjs';

const [muster, repository, proxies, ...words] = process.argv.slice(2);
const [UNAUTHENTICATED, RESOURCE_EXHAUSTED] = [16, 8];
/// Failures that each replica allows for an address.
const ATTEMPTS = 3;

const begun = Date.now();
const group = await Group.make(muster, `${repository}/proto/proto`);
let front;
process.on('exit', (code) => {
  if (code !== 0) console.log(front?.log());
  front?.stop();
  group.end(code !== 0);
});
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));

// The first 15 are those of the replicas.
const [port, plainPort, ...sharedPorts] = (await freePorts(20)).slice(15);
const url = `https://127.0.0.1:${port}`;
const flags = ['--limit-loopback', '--rate-limit', `sign-in=${ATTEMPTS}/1h`, '--rate-limit', `token=${ATTEMPTS}/1h`];
for (const member of group.members) {
  member.shared = sharedPorts[member.at];
  member.flags = [...flags, ...sharedFlags(member)];
}
const [browser] = await Promise.all([chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] }), group.start()]);
const root = group.environment.AUTH_ROOT_TOKEN;
await until('the root token', () => group.admin(['auth', 'whoami']).catch(() => null));
await group.admin(['config', 'set', 'active-enterprise-context', 'it']);
await group.admin(['auth', 'activate', '--enterprise', '--issuer', `${url}/dex`, '--redirect', `${url}/authorization-code/callback`]);
const connector = { id: 'company', name: 'Company', type: 'mockPassword', config: { username: 'admin', password: 'password' } };
await group.admin(['idp', 'create-connector', '--config', '-'], JSON.stringify(connector));
await group.admin(['auth', 'set', 'enterprise', 'clusterAdmin', USER]);

let clients = 10;
const newClient = () => new Client(group, port, `127.0.0.${clients++}`);

function callJson(client, method, request, headers = {}) {
  const all = { 'content-type': 'application/json', authorization: `Bearer ${root}`, ...headers };
  return client.request('POST', `/api/${method}`, all, JSON.stringify(request));
}

async function enterPassword(page) {
  await page.getByLabel('Username').fill('admin');
  await page.getByLabel('Password').fill('password');
  await button(page, 'Sign in').click();
}

const scenarios = (id) => ({
  async 'pachctl logs in, registers a cluster and follows a stream'() {
    const login = await group.login(id, `grpcs://127.0.0.1:${port}`);
    await Visitor.with(browser, { scripts: false }, async ({ page }) => {
      await page.goto(login.url);
      await enterPassword(page);
    });
    assert.equal((await login.ended).code, 0);
    const who = { ...login.who, SSL_CERT_FILE: group.file('tls/api-ca.crt') };
    assert.match(await group.run(['auth', 'whoami'], who), new RegExp(USER));
    assert.ok((await group.run(['console', '--no-browser'], who)).startsWith(`${url}/console/sign-in/link`));

    const watch = spawn(muster, ['cluster', 'list', '--watch', '-o', 'json'], { env: { HOME: group.folder, ...who } });
    group.logins.push(watch);
    let output = '';
    watch.stdout.on('data', (said) => { output += said; });
    for (const cluster of [`${id}-1`, `${id}-2`]) {
      await group.run(['license', 'add-cluster', '--id', cluster, '--address', `grpcs://127.0.0.1:${port}`], who);
      await until(`${cluster} in the stream`, () => output.includes(cluster));
    }
    watch.kill();
    assert.equal(await newClient().call('/auth_v2.API/WhoAmI', { 'authn-token': root, command: 'x'.repeat(50_000) }), 0);
  },

  'a browser is redirected to HTTPS, signs in, and sends a form': () => Visitor.with(browser, { scripts: true }, async ({ page }) => {
    await page.goto(`http://127.0.0.1:${front.plainPort}/`);
    await link(page, 'Sign in with your company account').click();
    await enterPassword(page);
    await sees(page, 'Overview');
    assert.equal(page.url(), `${url}/console`);
    const cookies = await page.context().cookies();
    assert.ok(cookies.some((it) => it.name.startsWith('__Host-muster-console-session')));
    assert.deepEqual(cookies.filter((it) => !it.secure), []);
    await button(page, 'Sign out').click();
    await sees(page, 'Sign in to the console');
  }),

  async 'a client cannot choose its address, its scheme or its origin'() {
    const client = newClient();
    const forged = { 'x-forwarded-for': '192.0.2.1', 'x-forwarded-proto': 'http', forwarded: 'for=192.0.2.1;proto=http' };
    const page = await client.request('GET', '/console/sign-in', forged);
    assert.match(page.headers['set-cookie'][0], /; Secure/);
    const add = (cluster, headers) => callJson(client, 'license_v2.API/AddCluster', { id: cluster, address: `grpcs://127.0.0.1:${port}` }, headers);
    assert.equal((await add(`${id}-foreign`, { origin: 'https://other.example' })).status, 403);
    assert.equal((await add(`${id}-audited`, { ...forged, origin: url })).status, 200);
    const { records } = JSON.parse(await group.admin(['audit', 'list', '-o', 'json']));
    const record = records.find((it) => it.resource.includes(`${id}-audited`));
    assert.equal(record.peer.split(':')[0], client.localAddress);
  },

  async 'clients do not share rate limits'() {
    const form = { 'content-type': 'application/x-www-form-urlencoded', authorization: `Basic ${btoa('pachd:outdated')}` };
    const sendSecret = async (client, headers) => (await client.request('POST', '/dex/token', { ...form, ...headers }, 'grant_type=authorization_code&code=x')).status;
    const sendToken = (client, headers) => client.call('/auth_v2.API/WhoAmI', { 'authn-token': 'outdated', ...headers });
    for (const [send, wrong, limited] of [[sendSecret, 401, 429], [sendToken, UNAUTHENTICATED, RESOURCE_EXHAUSTED]]) {
      const [blocked, other] = [newClient(), newClient()];
      const codes = [];
      for (let n = 0; n < (ATTEMPTS + 2) * group.members.length; n++) codes.push(await send(blocked, { 'x-forwarded-for': `192.0.2.${n}` }));
      assert.deepEqual([codes[0], ...codes.slice(-3)], [wrong, limited, limited, limited]);
      for (const _ of group.members) assert.equal(await send(other, {}), wrong);
    }
  },
});

for (const name of [...proxies.split(' ').filter(Boolean), 'no proxy']) {
  front = new FRONTS[name]({ name, group, port, plainPort, flags, manual: `${repository}/docs/guides/one-port.md` });
  await front.start();
  const client = newClient();
  await until(`${name} to serve the provider`, () => client.request('GET', '/dex/keys').then((it) => it.status === 200, () => false));
  const named = Object.entries(scenarios(name.replace(' ', '-'))).map(([title, scenario]) => [`one port, ${name}: ${title}`, scenario]);
  await runScenarios(Object.fromEntries(named), words);
  await front.stop();
}
await browser.close();
console.log(`tests of one port: ok, ${((Date.now() - begun) / 1000).toFixed(0)} s`);
process.exit(0);
