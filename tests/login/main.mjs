// Login tests: main.mjs MUSTER PROTOS [--pictures FOLDER] [TEST …]

import assert from 'node:assert/strict';
import fs from 'node:fs';
import https from 'node:https';

import { chromium } from 'playwright-core';

import { Front } from './front.mjs';
import { Issuer, SECRET } from './provider.mjs';
import { scenarios as own } from './own.mjs';
import { Balancer, Group, freePorts, until } from './replicas.mjs';
import { runScenarios } from './scenarios.mjs';

const [muster, protos, ...rest] = process.argv.slice(2);
const pictures = rest[0] === '--pictures' ? rest.splice(0, 2)[1] : null;

let group;
let issuer;
let browser;
let balancer;
let front;

/// A user with a browser.
class Person {
  static async come(name) {
    const person = new Person();
    person.name = name;
    person.context = await browser.newContext({ ignoreHTTPSErrors: true });
    person.page = await person.context.newPage();
    return person;
  }

  /// Signs in at the provider and gives consent, if it requests that.
  async signIn(url) {
    await this.page.goto(url);
    for (;;) {
      const login = this.page.locator('input[name=login]');
      const submit = this.page.locator('button[type=submit]');
      if (await login.count()) {
        await login.fill(this.name);
        await this.page.locator('input[name=password]').fill('any');
        await submit.click();
      } else if (this.page.url().startsWith(issuer.url) && (await submit.count())) {
        await submit.click();
      } else {
        return;
      }
      await this.page.waitForLoadState();
    }
  }

  title() {
    return this.page.locator('h1').innerText();
  }

  async picture(name) {
    if (pictures) await this.page.screenshot({ path: `${pictures}/${name}.png` });
  }

  leave() {
    return this.context.close();
  }
}

async function shows(person, title) {
  assert.equal(await person.title(), title, person.page.url());
}

/// Starts a login at one replica.
async function begin(at) {
  const begun = await group.call(at, 'GetOIDCLogin', {});
  return { url: begun.login_url, state: begun.state };
}

/// Checks that a request is rejected with this text.
async function refused(promise, text) {
  await assert.rejects(promise, (error) => {
    assert.ok(error.details?.includes(text), `${error.details} lacks ${text}`);
    return true;
  });
}

const scenarios = {
  async 'login with the command line returns the groups'() {
    const login = await group.login('alice', 0);
    const query = new URL(login.url).searchParams;
    assert.equal(query.get('code_challenge_method'), 'S256');
    assert.equal(query.get('redirect_uri'), balancer.url);
    assert.deepEqual([...query.keys()], [...query.keys()].sort());
    const alice = await Person.come('alice');
    await alice.signIn(login.url);
    await shows(alice, 'You are signed in');
    assert.match(await alice.page.locator('main').innerText(), /You are now logged in\. Go back to the terminal/);
    await alice.picture('signed-in');
    const ended = await login.ended;
    assert.equal(ended.code, 0, ended.stderr);
    const who = await group.whoami(login.who);
    assert.equal(who.username, 'user:alice@example.com');
    const hours = (new Date(who.expiration) - Date.now()) / 3_600_000;
    assert.ok(hours > 11.9 && hours <= 12, who.expiration);
    assert.deepEqual((await group.run(['auth', 'get-groups'], login.who)).trim().split('\n').sort(), ['group:alice-friends', 'group:fleet']);
    await group.run(['auth', 'logout'], login.who);
    await assert.rejects(group.run(['auth', 'whoami'], login.who), /no authentication token/);
    await alice.leave();
  },

  async 'pages have security headers and do not contain input'() {
    const evil = `${group.callback(0)}?code=%3Cscript%3Ealert(1)%3C/script%3E&state=%3Cb%3Eevil%3C/b%3E`;
    const answer = await fetch(evil, { headers: { accept: 'text/html' } });
    const body = await answer.text();
    assert.equal(answer.status, 400);
    assert.ok(!body.includes('evil') && !body.includes('script'), body);
    const policy = answer.headers.get('content-security-policy');
    assert.match(policy, /default-src 'none'; style-src 'sha256-/);
    assert.match(policy, /frame-ancestors 'none'/);
    assert.equal(answer.headers.get('cache-control'), 'no-store');
    const plain = await (await fetch(group.callback(0))).text();
    assert.equal(plain, 'invalid OIDC callback request: missing OIDC state token or authorization code\n');
    const someone = await Person.come('someone');
    const complaints = [];
    someone.page.on('console', (said) => complaints.push(said.text()));
    await someone.page.goto(evil);
    await shows(someone, 'This sign-in is no longer valid');
    await someone.picture('over');
    assert.deepEqual(complaints.filter((text) => /Content.Security|Refused/.test(text)), []);
    await someone.leave();
  },

  async 'pages use TLS if the API does'() {
    const url = `https://127.0.0.1:${group.members[2].login}/authorization-code/callback`;
    const answer = await new Promise((done, failed) => {
      https.get(url, { ca: group.authority() }, done).on('error', failed);
    });
    answer.resume();
    assert.equal(answer.statusCode, 400);
  },

  async 'a login can use three replicas and returns one token'() {
    const { url, state } = await begin(0);
    const waiting = group.call(2, 'Authenticate', { oidc_state: state });
    balancer.to = 1;
    const bob = await Person.come('bob');
    await bob.signIn(url);
    await shows(bob, 'You are signed in');
    assert.match((await waiting).pach_token, /^[0-9a-f]{32}$/);
    await refused(group.call(0, 'Authenticate', { oidc_state: state }), 'OIDC state token expired');
    await bob.leave();
  },

  async 'a cancelled login is reported to the command line'() {
    const login = await group.login('carol', 0);
    const carol = await Person.come('carol');
    await carol.page.goto(login.url);
    await carol.page.locator('a:has-text("Cancel")').click();
    await carol.page.waitForLoadState();
    await shows(carol, 'You are not signed in');
    await carol.picture('declined');
    const ended = await login.ended;
    assert.equal(ended.code, 1);
    assert.match(ended.stderr, /^authorization failed \(OIDC state token: "[\w-]{15}\.\.\.\/31"; .*\): authorization failed$/m);
    await carol.leave();
  },

  async 'invalid and truncated states are rejected'() {
    const { state } = await begin(0);
    for (const wrong of [state[0], '.', state.slice(0, 30), `${state}a`, 'A'.repeat(31)]) {
      const begun = Date.now();
      await refused(group.call(1, 'Authenticate', { oidc_state: wrong }), 'OIDC state token expired');
      assert.ok(Date.now() - begun < 10_000, 'it waited');
    }
    const answer = await fetch(`${group.callback(1)}?code=c&state=${'A'.repeat(31)}`);
    assert.equal(answer.status, 400);
  },

  async 'logins expire'() {
    const { url, state } = await begin(2);
    await refused(group.call(0, 'Authenticate', { oidc_state: state }), 'OIDC state token expired');
    const late = await Person.come('late');
    await late.signIn(url);
    await shows(late, 'This sign-in is no longer valid');
    await late.leave();
  },

  async 'ID tokens for another login, client or issuer are rejected'() {
    const mallory = await Person.come('mallory');
    const stranger = (await import('jose')).generateSecret('HS256');
    const lies = {
      'another nonce': (claims) => issuer.sign({ ...claims, nonce: 'another' }),
      'no nonce': ({ nonce, ...claims }) => issuer.sign(claims),
      'another audience': (claims) => issuer.sign({ ...claims, aud: 'somebody-else' }),
      'another issuer': (claims) => issuer.sign({ ...claims, iss: 'https://elsewhere.example' }),
      'an old one': (claims) => issuer.sign({ ...claims, exp: 1_000_000_000 }),
      'a shared secret': async (claims) => issuer.sign(claims, { alg: 'HS256' }, new TextEncoder().encode(SECRET.padEnd(32))),
      'a stranger\'s': async (claims) => issuer.sign(claims, { alg: 'HS256' }, await stranger),
    };
    for (const [what, lie] of Object.entries(lies)) {
      issuer.tamper = lie;
      const { url, state } = await begin(0);
      await mallory.signIn(url);
      await shows(mallory, 'You are not signed in').catch((error) => { throw new Error(`${what}: ${error}`); });
      await refused(group.call(1, 'Authenticate', { oidc_state: state }), 'authorization failed');
    }
    issuer.tamper = null;
    await mallory.picture('refused');
    await mallory.leave();
  },

  async 'unverified email addresses are rejected, and a missing claim if configured'() {
    const configure = (more) => group.admin(['auth', 'set-config', '-f', '-'], yaml(issuer.configuration(balancer.url, more)));
    await configure({});
    const { url, state } = await begin(0);
    const person = await Person.come('unverified');
    await person.signIn(url);
    await shows(person, 'Your e-mail address is not verified');
    await person.picture('unverified');
    await refused(group.call(0, 'Authenticate', { oidc_state: state }), 'authorization failed');
    const unverified = 'email_verified claim was false, and require_email_verified was set';
    const token = await issuer.sign({ email: 'x@example.com', email_verified: false });
    await refused(group.call(0, 'Authenticate', { id_token: token }), unverified);

    const withoutClaim = await issuer.sign({ email: 'x@example.com', email_verified: undefined });
    await configure({ require_email_verified: true });
    assert.match(await group.admin(['auth', 'get-config', '-o', 'yaml']), /require_email_verified: true/);
    await refused(group.call(0, 'Authenticate', { id_token: withoutClaim }), unverified);
    await configure({});
    assert.match((await group.call(0, 'Authenticate', { id_token: withoutClaim })).pach_token, /^[0-9a-f]{32}$/);
    await person.leave();
  },

  async 'ID tokens of trusted peers are accepted until they expire'() {
    const good = await issuer.sign({ email: 'dora@example.com', aud: ['testapp', 'muster'], azp: 'testapp', groups: ['g'], exp: Math.floor(Date.now() / 1000) + 300 });
    const who = group.person('dora', 1);
    await group.run(['config', 'set', 'context', 'it', '--overwrite'], who, `{"pachd_address": "${who.PACHD_ADDRESS}"}`);
    await group.run(['config', 'set', 'active-context', 'it'], who);
    await group.run(['auth', 'login', '--id-token'], who, `${good}\n`);
    const seen = await group.whoami(who);
    assert.equal(seen.username, 'user:dora@example.com');
    assert.ok(new Date(seen.expiration) - Date.now() <= 301_000, seen.expiration);
    assert.equal((await group.run(['auth', 'get-groups'], who)).trim(), 'group:g');
    const bad = async (claims, header, key) => group.call(1, 'Authenticate', { id_token: await issuer.sign(claims, header, key) });
    const email = 'e@example.com';
    await refused(bad({ email, aud: 'testapp' }), 'could not verify token: aud does not contain this client');
    await refused(bad({ email, exp: 1 }), 'could not verify token: the token has expired');
    await refused(bad({}), 'could not get claims: email is missing');
    await refused(bad({ email, groups: { a: 1 } }), 'could not get claims: groups must be a list of strings');
    await refused(bad({ email: `${'x'.repeat(1100)}@example.com` }), 'principal is longer than');
    await refused(group.call(1, 'Authenticate', { id_token: 'not.a.token' }), 'could not verify token');
    await refused(group.call(1, 'Authenticate', { id_token: `${good.slice(0, -6)}AAAAAA` }), 'invalid signature');
    const unsigned = `${Buffer.from('{"alg":"none"}').toString('base64url')}.${good.split('.')[1]}.`;
    await refused(group.call(1, 'Authenticate', { id_token: unsigned }), 'could not verify token');
    await refused(group.call(1, 'Authenticate', {}), 'unrecognized authentication mechanism');
    await assert.rejects(group.run(['auth', 'login', '-t'], who, 'nonsense\n'), /authorization failed \(Pachyderm logs may contain more information\): could not verify token/);
  },

  async 'new signing keys of the provider are accepted'() {
    const email = 'eve@example.com';
    const old = await issuer.sign({ email });
    await group.call(0, 'Authenticate', { id_token: old });
    await issuer.rotate();
    const renewed = await issuer.sign({ email });
    await until('the new key', () => group.call(0, 'Authenticate', { id_token: renewed }).catch((error) => {
      assert.match(error.details, /unknown signing key/);
      return null;
    }));
    await refused(group.call(0, 'Authenticate', { id_token: old }), 'unknown signing key');
  },

  async 'a login continues after an outage of the provider'() {
    const { url, state } = await begin(0);
    const frank = await Person.come('frank');
    balancer.holds = true;
    await frank.signIn(url);
    await shows(frank, 'held');
    balancer.reset();
    await issuer.stop();
    await frank.page.reload();
    await shows(frank, 'The identity provider does not respond');
    await frank.picture('provider-away');
    await refused(group.call(1, 'SetConfiguration', {}), 'no authentication token');
    await assert.rejects(
      group.admin(['auth', 'set-config', '-f', '-'], JSON.stringify(issuer.configuration(balancer.url))),
      /provided OIDC issuer does not implement OIDC protocol: request to the issuer failed/,
    );
    await issuer.start();
    const waiting = group.call(2, 'Authenticate', { oidc_state: state });
    await frank.page.reload();
    await shows(frank, 'You are signed in');
    await waiting;
    await frank.leave();
  },

  async 'a login survives the failure of the leader'() {
    const leader = await group.leader();
    const other = group.members.find((it) => it !== leader && it.at !== 2) ?? group.members[0];
    const login = await group.login('grace', other.at);
    await group.kill(leader);
    balancer.to = other.at;
    const grace = await Person.come('grace');
    await grace.signIn(login.url);
    balancer.reset();
    await shows(grace, 'You are signed in');
    const ended = await login.ended;
    assert.equal(ended.code, 0, ended.stderr);
    assert.equal((await group.whoami(login.who)).username, 'user:grace@example.com');
    await group.restart(leader);
    await grace.leave();
  },

  async 'callbacks with another issuer are rejected'() {
    const { url, state } = await begin(0);
    const heidi = await Person.come('heidi');
    balancer.change = (back) => back.searchParams.set('iss', 'https://elsewhere.example');
    await heidi.signIn(url);
    balancer.reset();
    await shows(heidi, 'You are not signed in');
    await refused(group.call(1, 'Authenticate', { oidc_state: state }), 'authorization failed');
    await heidi.leave();
  },

  async 'invalid configurations are rejected'() {
    const given = (more) => group.admin(['auth', 'set-config', '-f', '-'], JSON.stringify(issuer.configuration(balancer.url, more)));
    await assert.rejects(given({ issuer: `${issuer.url}/nowhere` }), /provided OIDC issuer does not implement OIDC protocol: the issuer has no discovery document/);
    await assert.rejects(given({ issuer: `${issuer.url}/` }), /the discovery document names another issuer/);
    await assert.rejects(given({ issuer: 'nonsense' }), /OIDC issuer must be a valid URL/);
    await assert.rejects(given({ redirect_uri: 'nonsense' }), /OIDC redirect_uri must be a valid URL/);
    await assert.rejects(given({ client_id: '' }), /OIDC configuration must have a non-empty client_id/);
    const kept = JSON.parse(await group.admin(['auth', 'get-config']));
    assert.deepEqual(kept, issuer.configuration(balancer.url));
  },
};

/// Runs last.
const last = {
  async 'logs and data folders contain no secrets'() {
    await group.admin(['snapshot', 'save']);
    const tokens = group.tokens();
    assert.ok(balancer.codes.length > 5 && seen.length > 5 && tokens.length > 3);
    const logs = group.logs().map((log, at) => ({ name: `the log of r${at}`, bytes: Buffer.from(log) }));
    const written = [...logs, ...group.data()];
    const holding = (what) => written.filter((it) => it.bytes.includes(what)).map((it) => it.name);
    for (const secret of [SECRET, group.environment.AUTH_ROOT_TOKEN, ...tokens, ...seen, ...balancer.codes]) {
      assert.deepEqual(holding(secret), [], 'it holds a secret');
    }
    // The search finds text that exists.
    assert.ok(holding('user:grace@example.com').some((it) => it.includes('snap')));
    assert.ok(holding('login callback handled').length > 0);
  },
};

/// States and tokens in responses.
const seen = [];

function yaml(configuration) {
  return Object.entries(configuration).map(([key, value]) => `${key}: ${JSON.stringify(value)}\n`).join('');
}

async function main() {
  const begun = Date.now();
  if (pictures) fs.mkdirSync(pictures, { recursive: true });
  group = await Group.make(muster, protos);
  // The trace log is searched for secrets.
  group.members[1].flags = ['--log-level', 'trace'];
  // For the tests of expired logins and of TLS.
  Object.assign(group.members[2], { flags: ['--login-lifetime', '2s'], hasTls: true });
  let failed = true;
  try {
    const [port, pages, provider] = await freePorts(18).then((ports) => ports.slice(15));
    balancer = new Balancer(pages, group);
    front = new Front(provider, group);
    await front.start();
    await balancer.start();
    issuer = new Issuer(port, group.tls(), [balancer.url]);
    await issuer.start();
    await group.start();
    await group.admin(['auth', 'set-config', '-f', '-'], yaml(issuer.configuration(balancer.url)));
    browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] });
    const call = group.call.bind(group);
    group.call = async (at, method, request) => {
      const answer = await call(at, method, request);
      if (answer.state) seen.push(answer.state);
      if (answer.pach_token) seen.push(answer.pach_token);
      return answer;
    };
    const person = (name) => Person.come(name);
    await runScenarios({ ...scenarios, ...own({ group, front, balancer, person }), ...last }, rest);
    failed = false;
  } finally {
    await browser?.close();
    balancer?.server.close();
    front?.server.close();
    await issuer?.stop().catch(() => {});
    group.end(failed);
  }
  console.log(`login tests: ok, ${((Date.now() - begun) / 1000).toFixed(0)} s`);
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
