// An operator's daily tasks, with the console alone. The API only prepares the fleet, acts as its agents, and confirms results.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import http from 'node:http';
import { json } from 'node:stream/consumers';

import { check } from './crawl.mjs';
import { EMAIL, USER, button, checkbox, fill, follow, link, open, row, sees, text } from './site.mjs';

/// Nine hours ahead of UTC all year.
const ZONE = 'Asia/Tokyo';
const HOUR_MS = 3_600_000;
const CONTRACTOR = 'contractor@example.com';

const press = (page, name) => follow(page, button(page, name));
const manage = (site, method, request) => site.call(`muster.v1.Management/${method}`, request);
const describe = async (site, id) => (await site.call('muster.v1.Fleet/Describe', { id })).cluster;

/// Submits a form, expects a preview of its effects, and confirms it.
async function confirm(page, name, effects) {
  await press(page, name);
  assert.match(await page.getByLabel('Effects').innerText(), effects);
  await press(page, name);
}

async function addCluster(site, page) {
  await open(page, 'Clusters', 'Enrollment', 'Create a token');
  await fill(page, { cluster: 'shop', region: 'ap', tier: 'staging', labels: 'team=sales' });
  await press(page, 'Create the token');
  const enrollmentToken = await page.locator('#instructions code').last().innerText();
  assert.ok((await site.send('muster.v1.Management/Enroll', { ...site.enrollment('shop'), enrollmentToken }, '')).ok);
  await site.sync('shop');
  assert.deepEqual((await describe(site, 'shop')).labels, { team: 'sales' });
  await open(page, 'Clusters');
  assert.match(await row(page, 'shop team=sales').innerText(), /ap\s+staging\s+Yes/);
}

async function findAndSilenceUnhealthyCluster(site, page) {
  await open(page, 'Incidents');
  await follow(page, page.getByRole('link', { name: /^till: / }));
  assert.match(await text(page), /secret.*What to do/s);
  await follow(page, link(page, 'Open the cluster'));
  await sees(page, 'till');

  await follow(page, link(page, 'Silence'));
  await page.getByLabel('Downtime').selectOption('Counts as maintenance');
  await fill(page, { name: 'repair' });
  await page.getByLabel('Duration').selectOption('2 hours');
  await confirm(page, 'Create the silence', /incidents end .* 1 cluster: till/);
  const { maintenanceUntil } = await describe(site, 'till');
  assert.equal(Math.round((Date.parse(maintenanceUntil) - Date.now()) / HOUR_MS), 2);
}

async function scheduleMaintenance(site, page) {
  await open(page, 'Silences', 'Create a recurring silence');
  await fill(page, { name: 'patch-day', time: '03:30' });
  for (const name of ['team=sales', 'Saturday']) await checkbox(page, name).check();
  await confirm(page, 'Create the silence', /1 cluster: shop/);
  const { maintenance } = await site.call('muster.v1.Fleet/Summary');
  const { selector, schedule, timeZone, duration } = maintenance.find((it) => it.name === 'patch-day');
  assert.deepEqual([selector, schedule, timeZone, duration], ['team=sales', '30 3 * * SAT', ZONE, '7200s']);
}

async function grantTemporaryRole(site, page, pictures) {
  const day = new Date(Date.now() + 7 * 24 * HOUR_MS).toISOString().slice(0, 10);
  await open(page, 'Policies', 'Grant a role');
  await fill(page, { name: 'contractor', principal: CONTRACTOR, end: `${day}T18:00` });
  for (const name of ['repoReader', 'team=sales']) await checkbox(page, name).check();
  await press(page, 'Show the plan');
  assert.match(await text(page), /18:00 \(Asia\/Tokyo\).*in 1 cluster: shop/s);
  assert.deepEqual(await check(page, '/policies/edit, plan', pictures), []);
  await press(page, 'Save the policy');
  const { policy } = (await manage(site, 'ListPolicies')).policies.find((it) => it.policy.name === 'contractor');
  assert.deepEqual([policy.principals, policy.roles, policy.selector], [[`user:${CONTRACTOR}`], ['repoReader'], 'team=sales']);
  assert.equal(Date.parse(policy.end), Date.parse(`${day}T09:00Z`));
}

async function findPolicyChange(page) {
  await open(page, 'Audit log');
  const record = page.locator('details').filter({ hasText: /pach:root gave repoReader to \S*contractor@example.com .* until / });
  assert.doesNotMatch(await text(page), /SetPolicy/);
  await record.locator('summary').click();
  assert.match(await record.innerText(), /Management\/SetPolicy/);

  // The filter's times are in the browser's zone, which is nine hours ahead of UTC.
  const inTokyo = (hours) => new Date(Date.now() + (9 + hours) * HOUR_MS).toISOString().slice(0, 16);
  for (const [hours, records] of [[0, 1], [-9, 0]]) {
    await page.getByLabel(`From (${ZONE})`).fill(inTokyo(hours - 1));
    await page.getByLabel(`Until (${ZONE})`).fill(inTokyo(hours + 1));
    await press(page, 'Filter');
    assert.equal(await record.count(), records);
  }
}

async function listAdministrators(page) {
  await open(page, 'People', 'Access review');
  await page.getByLabel('Role', { exact: true }).fill('clusterAdmin');
  await press(page, 'Search');
  assert.match(await row(page, 'group:owners').innerText(), /clusterAdmin at Muster/);
  assert.equal(await row(page, USER).count(), 0);
}

async function lockLeaver(site, page) {
  await open(page, 'People');
  await follow(page, row(page, EMAIL).getByRole('link'));
  await sees(page, EMAIL);
  await follow(page, link(page, 'Lock the user'));
  await fill(page, { reason: 'has left', confirmation: EMAIL });
  await press(page, 'Lock the user');
  assert.ok((await manage(site, 'GetAccess', { principal: USER })).lock);
  assert.doesNotMatch(await text(page), /check the spelling/i);
  await site.sync('shop');
  await row(page, 'shop').getByText('Confirmed').waitFor();
  // Other tests sign in as this user.
  await follow(page, link(page, 'Unlock'));
  await press(page, 'Unlock the user');
}

async function addTestAndDeleteWebhook(site, page, pictures) {
  const [path, token] = ['/the-secret-path', 'the-bearer-token'];
  const samples = [];
  const server = http.createServer(async (request, response) => {
    if ((await json(request)).id.startsWith('test-')) samples.push([request.url, request.headers.authorization]);
    response.end();
  });
  await new Promise((done) => server.listen(0, '127.0.0.1', done));
  const stored = async () => (await site.call('muster.v1.Notification/List')).receivers.find((it) => it.receiver.name === 'sales');

  await open(page, 'Receivers', 'Add a receiver');
  await fill(page, { name: 'sales', url: `http://127.0.0.1:${server.address().port}${path}`, token });
  await checkbox(page, 'team=sales').check();
  await confirm(page, 'Add the receiver', /1 cluster: shop/);
  assert.equal((await stored()).receiver.selector, 'team=sales');
  const signingSecret = await page.getByText(/^whsec_/).innerText();
  assert.deepEqual(await check(page, '/notifications/new, added', pictures), []);

  await follow(page, link(page, 'Test'));
  await press(page, 'Send a sample');
  assert.deepEqual(samples, [[path, `Bearer ${token}`]]);
  for (const entry of ['Audit log', 'Receivers']) {
    await open(page, entry);
    const html = await page.content();
    assert.deepEqual([path, token, signingSecret].filter((it) => html.includes(it)), [], entry);
  }

  await follow(page, row(page, 'sales 1 cluster').getByRole('link', { name: /^Remove/ }));
  await fill(page, { confirmation: 'sales' });
  await press(page, 'Remove the receiver');
  assert.equal(await stored(), undefined);
  server.close();
}

async function backUp(site, page) {
  await open(page, 'Backups', 'Back up now');
  await press(page, 'Write the backup');
  const [name] = (await page.getByRole('status').innerText()).match(/\S+-manual-\S+/);
  assert.ok((await site.call('muster.v1.Backup/List')).backups.some((it) => it.name === name));
  assert.ok(fs.statSync(site.group.file(`backups/${name}`)).size > 0);
}

async function reportAvailability(page) {
  await open(page, 'Clusters', 'Availability', 'This month');
  assert.match(await row(page, 'till').innerText(), /\d\s%/);
  const [download] = await Promise.all([page.waitForEvent('download'), link(page, 'Export CSV').click()]);
  assert.match(fs.readFileSync(await download.path(), 'utf8'), /availability.*\btill\b/is);
}

export function dailyScenarios(site, pictures) {
  return {
    'console: daily tasks need no command line': () => site.visit({ token: site.root, timezoneId: ZONE }, async (page) => {
      await site.addIncident('till');
      await site.addPerson();
      await site.grant('group:owners', 'clusterAdmin');

      await addCluster(site, page);
      await findAndSilenceUnhealthyCluster(site, page);
      await scheduleMaintenance(site, page);
      await grantTemporaryRole(site, page, pictures);
      await findPolicyChange(page);
      await listAdministrators(page);
      await lockLeaver(site, page);
      await addTestAndDeleteWebhook(site, page, pictures);
      await backUp(site, page);
      await reportAvailability(page);
    }),
  };
}
