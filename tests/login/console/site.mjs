// Three replicas whose console and provider are behind load balancers with HTTPS, and another website.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import https from 'node:https';

import { Visitor } from '../flows/visitor.mjs';
import { Front } from '../front.mjs';
import { until } from '../replicas.mjs';

/// A cluster ID that is markup and a formula, and wider than a phone.
export const MARKUP = `=1+1,"><img src=x id=injected>'&amp;${'W'.repeat(40)}`;
/// The user of the connector `mockPassword`.
export const EMAIL = 'kilgore@kilgore.trout';
export const USER = `user:${EMAIL}`;

const agentSecret = (id) => `the-secret-of-the-agent-of-${id}`;

export class Site {
  constructor(group, browser, [consolePort, providerPort, otherPort]) {
    Object.assign(this, { group, browser, otherPort });
    this.front = new Front(consolePort, group, group.tls(), 'login');
    this.provider = new Front(providerPort, group, group.tls());
    this.url = `${this.front.url}/console`;
    /// Only its port differs, so the browser sends the console's cookies with its forms.
    this.otherUrl = `https://127.0.0.1:${otherPort}`;
    this.otherPage = '';
    this.other = https.createServer(group.tls(), (_, response) => response.writeHead(200, { 'content-type': 'text/html' }).end(this.otherPage));
    this.secrets = new Map();
  }

  async start() {
    const { group, front, provider } = this;
    fs.mkdirSync(group.file('backups'));
    const backups = ['--backup-to', group.file('backups'), '--backup-schedule', '@daily'];
    for (const member of group.members) member.flags = ['--console-url', front.url, ...backups];
    const other = new Promise((done) => this.other.listen(this.otherPort, '127.0.0.1', done));
    await Promise.all([front.start(), provider.start(), other, group.start()]);
    this.root = group.environment.AUTH_ROOT_TOKEN;
    await until('the root token', () => group.admin(['auth', 'whoami']).catch(() => null));
    await group.admin(['config', 'set', 'active-enterprise-context', 'it']);
    await group.admin(['auth', 'activate', '--enterprise', '--issuer', provider.url, '--redirect', `${front.url}/authorization-code/callback`]);
    const connector = { id: 'company', name: 'Company', type: 'mockPassword', config: { username: 'admin', password: 'password' } };
    await group.admin(['idp', 'create-connector', '--config', '-'], JSON.stringify(connector));
    await this.grant(USER, 'fleetViewer');
  }

  /// Calls the JSON API as root, or with another token or none, and returns the response.
  send(method, request = {}, token = this.root) {
    const { login } = this.group.members.find((it) => it.process);
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) };
    return fetch(`http://127.0.0.1:${login}/api/${method}`, { method: 'POST', headers, body: JSON.stringify(request) });
  }

  async call(method, request) {
    const response = await this.send(method, request);
    const body = await response.text();
    assert.ok(response.ok, `${method}: ${body}`);
    return JSON.parse(body);
  }

  grant(principal, ...roles) {
    return this.call('auth_v2.API/ModifyRoleBinding', { resource: { type: 'CLUSTER' }, principal, roles });
  }

  /// Returns the token of a new robot.
  async addRobot(robot, role) {
    await this.grant(`robot:${robot}`, role);
    return (await this.call('auth_v2.API/GetRobotToken', { robot })).token;
  }

  /// Signs `USER` in, so that Muster knows the person.
  addPerson() {
    return this.visit({ scripts: false }, async (page) => {
      await page.goto(this.url);
      await signInAtProvider(page);
      await sees(page, 'Overview');
    });
  }

  /// Adds a healthy cluster, unless it exists.
  async addCluster(id) {
    if (this.secrets.has(id)) return;
    const { secret } = await this.call('license_v2.API/AddCluster', { id, address: `grpcs://127.0.0.1:${this.otherPort}` });
    this.secrets.set(id, secret);
    await this.call('license_v2.API/Heartbeat', { id, secret, version: '2.11.0' });
  }

  /// The request that enrolls a cluster.
  enrollment(id) {
    return { id, address: `grpcs://127.0.0.1:${this.otherPort}`, agentSecret: agentSecret(id) };
  }

  enroll(id, labels = {}) {
    return this.call('muster.v1.Management/Enroll', { ...this.enrollment(id), labels });
  }

  /// Reports as the agent of an enrolled cluster that it has applied everything, except for what `report` says.
  async sync(id, report = {}) {
    const agent = { id, secret: agentSecret(id) };
    const { revisions } = await this.call('muster.v1.Agent/Sync', { ...agent, report: {} });
    const { policies, locks, license } = revisions;
    await this.call('muster.v1.Agent/Sync', { ...agent, received: revisions, report: { policies, locks, license, ...report } });
  }

  /// Adds a managed cluster with drift, and a policy, a lock and an enrollment token that are named after it.
  async addManagement(id) {
    const manage = (method, request) => this.call(`muster.v1.Management/${method}`, request);
    const [principal, role] = [`user:${id}@example.org`, 'repoReader'];
    await this.enroll(id);
    await manage('SetPolicy', { policy: { name: id, principals: [principal], roles: [role], project: 'images' } });
    await manage('LockUser', { user: `locked-${id}@example.org`, reason: MARKUP });
    await manage('CreateEnrollmentToken', { token: { description: id } });
    await this.sync(id, { drift: [{ kind: 'DRIFT_KIND_MISSING_PROJECT', policy: id, project: 'images', principal, role }] });
  }

  async hasCluster(id) {
    return (await this.call('license_v2.API/ListClusters')).clusters.some((it) => it.id === id);
  }

  /// Adds a cluster, and returns the incident that a heartbeat with a wrong secret opens.
  async addIncident(id) {
    await this.addCluster(id);
    await (await this.send('license_v2.API/Heartbeat', { id, secret: 'wrong' })).text();
    return until(`an incident of ${id}`, () => this.incident(id));
  }

  async incident(cluster) {
    return (await this.call('muster.v1.Incident/List', { cluster })).incidents[0];
  }

  /// Runs `flow` with the page of a new browser profile, which is signed in if there is a `token`. Fails if a script has
  /// failed or a page has violated its Content-Security-Policy.
  visit({ scripts = true, timezoneId, token, firstPage = 'Overview' }, flow) {
    return Visitor.with(this.browser, { scripts, timezoneId }, async ({ page }) => {
      const faults = [];
      page.on('pageerror', (error) => faults.push(`${page.url()}: ${error.stack}`));
      page.on('console', (said) => { if (/Content.Security.Policy/.test(said.text())) faults.push(`${page.url()}: ${said.text()}`); });
      if (token) {
        await page.goto(this.url);
        await enterToken(page, token);
        await sees(page, firstPage);
        // The first page loads again when the script has stored the zone.
        if (scripts && timezoneId) await page.getByText(`Times in ${timezoneId}`).waitFor();
      }
      await flow(page);
      assert.deepEqual(faults, []);
    });
  }
}

export function sees(page, title) {
  return page.getByRole('heading', { level: 1, name: title, exact: true }).waitFor();
}

export function link(page, name) {
  return page.getByRole('link', { name, exact: true });
}

export function button(page, name) {
  return page.getByRole('button', { name, exact: true });
}

export function checkbox(page, name) {
  return page.getByRole('checkbox', { name });
}

export function row(page, name) {
  return page.getByRole('row').filter({ has: page.getByRole('rowheader', { name, exact: true }) });
}

export function menu(page) {
  return page.getByRole('navigation', { name: 'Pages', exact: true });
}

export function text(page) {
  return page.locator('main').innerText();
}

/// Clicks, and waits for the next page.
export function follow(page, element) {
  return Promise.all([page.waitForEvent('load'), element.click()]);
}

/// Chooses an entry of the menu, and then follows the links with these names.
export async function open(page, entry, ...names) {
  await follow(page, link(menu(page), entry));
  for (const name of names) await follow(page, link(page.locator('main'), name));
}

export async function fill(page, values) {
  for (const [name, value] of Object.entries(values)) {
    const field = page.locator(`#field-${name}`);
    await field.waitFor({ state: 'attached' });
    if (!await field.isVisible()) await page.getByText('More options', { exact: true }).click();
    await field.fill(value);
  }
}

export async function signInAtProvider(page) {
  await link(page, 'Sign in with your company account').click();
  await page.getByLabel('Username').fill('admin');
  await page.getByLabel('Password').fill('password');
  await button(page, 'Sign in').click();
}

export async function enterToken(page, token) {
  await page.getByLabel(/token/i).fill(token);
  await button(page, 'Sign in with the token').click();
}
