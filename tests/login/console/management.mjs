// Policies, locks and enrollment. The tests take the part of the agents.

import assert from 'node:assert/strict';

import { check } from './crawl.mjs';
import { MARKUP, button, checkbox, fill, follow, link, open, row, sees, text } from './site.mjs';

export function managementScenarios(site, pictures) {
  const visit = (scripts, flow) => site.visit({ scripts, token: site.root }, flow);
  const manage = (method, request) => site.call(`muster.v1.Management/${method}`, request);
  const policy = async (name) => (await manage('ListPolicies')).policies.find((it) => it.policy.name === name)?.policy;
  const isLocked = async (user) => Boolean((await manage('GetAccess', { principal: user })).lock);

  return {
    'console: a policy is created, changed and removed after its plan, without scripts': () => visit(false, async (page) => {
      await site.enroll('lab-1', { team: 'lab' });
      await site.sync('lab-1');
      await site.enroll('lab-2', { team: 'lab' });
      await follow(page, link(page, 'Policies'));
      await follow(page, link(page, 'Grant a role'));
      await fill(page, { name: 'lab', principals: 'user:ada@example.com\ngroup:R, D', description: MARKUP });
      await checkbox(page, 'repoReader').check();
      await follow(page, button(page, 'Show the plan'));
      assert.match(await page.getByRole('alert').innerText(), /Either choose some clusters/);
      await fill(page, { selector: 'team=lab' });
      await follow(page, button(page, 'Show the plan'));
      await follow(page, link(page, 'Edit again'));
      await follow(page, button(page, 'Show the plan'));
      assert.match(await text(page), /grants repoReader to .* in 2 clusters: lab-1, lab-2 \(1 not managed, where it has no effect\)/);
      assert.equal(await policy('lab'), undefined);
      await follow(page, button(page, 'Save the policy'));
      const { principals, description } = await policy('lab');
      assert.deepEqual([principals, description], [['group:R, D', 'user:ada@example.com'], MARKUP]);
      assert.equal(await page.locator('#injected').count(), 0);
      assert.match(await row(page, 'lab-1').innerText(), /Pending/);
      await site.sync('lab-1');
      await page.reload();
      assert.match(await row(page, 'lab-1').innerText(), /Applied/);
      assert.match(await row(page, 'lab-2').innerText(), /Not managed/);

      await site.sync('lab-1', { drift: [{ kind: 'DRIFT_KIND_REFUSED', policy: 'lab', principal: 'group:R, D', role: 'repoReader', detail: 'no' }] });
      await follow(page, link(page, 'Details of lab-1'));
      assert.match(await row(page, 'lab').innerText(), /repoReader for group:R, D on cluster\s+refused: no/);
      await follow(page, link(page, 'Rotate secrets'));
      await follow(page, button(page, 'Rotate the secrets'));
      assert.match(await page.locator('#management').innerText(), /lab \(applied\).*unfinished, requested/s);

      await page.goto(`${site.url}/policies/access`);
      await page.getByLabel('User or group').fill('Ada@example.com');
      await follow(page, button(page, 'Search'));
      assert.match(await row(page, 'lab').innerText(), /user:ada@example.com\s+repoReader on cluster/);
      assert.match(await row(page, 'lab-1').innerText(), /repoReader on cluster \(lab\)/);
      await follow(page, link(page, 'Details of lab'));
      await follow(page, link(page, 'Edit'));
      await checkbox(page, 'repoReader').uncheck();
      await checkbox(page, 'repoWriter').check();
      await follow(page, button(page, 'Show the plan'));
      assert.match(await text(page), /grants repoWriter.*withdraws? repoReader.*repoReader → repoWriter/s);
      await manage('SetPolicy', { policy: { ...await policy('lab'), project: 'images' } });
      await follow(page, button(page, 'Save the policy'));
      assert.match(await text(page), /Somebody else has changed/);
      const form = { 'form-token': await page.locator('[name=form-token]').first().inputValue(), name: 'lab', scope: 'all', principals: 'group:a', roles: 'repoOwner' };
      assert.match(await (await page.request.post(`${site.url}/policies/edit`, { form })).text(), /A policy with this name exists/);
      await follow(page, link(page, 'Cancel'));
      await follow(page, link(page, 'Remove'));
      assert.match(await text(page), /withdraws repoReader on project images .* lab-2.*no longer grants repoReader on project images .* lab-1/s);
      assert.deepEqual((await policy('lab')).roles, ['repoReader']);
      await follow(page, button(page, 'Remove the policy'));
      assert.equal(await page.getByRole('status').innerText(), 'The policy lab is removed.');
      assert.equal(await policy('lab'), undefined);
    }),

    'console: a role that is unchecked after "Edit again" is not granted': () => visit(false, async (page) => {
      await open(page, 'Policies', 'Grant a role');
      await fill(page, { name: 'corrected', principal: 'group:interns', selector: 'team=interns' });
      await checkbox(page, 'clusterAdmin').check();
      await follow(page, button(page, 'Show the plan'));
      await follow(page, link(page, 'Edit again'));
      await checkbox(page, 'clusterAdmin').uncheck();
      await checkbox(page, 'repoReader').check();
      await follow(page, button(page, 'Show the plan'));
      await follow(page, button(page, 'Save the policy'));
      assert.deepEqual((await policy('corrected')).roles, ['repoReader']);
    }),

    'console: a user who is replaced in a prefilled form gets no role': () => visit(false, async (page) => {
      await page.goto(`${site.url}/policies/edit?principal=user:first@example.com`);
      await fill(page, { name: 'replaced', principal: 'second@example.com', selector: 'team=interns' });
      await checkbox(page, 'repoReader').check();
      await follow(page, button(page, 'Show the plan'));
      assert.match(await text(page), /user:second@example.com is unknown/);
      await follow(page, button(page, 'Save the policy'));
      assert.deepEqual((await policy('replaced')).principals, ['user:second@example.com']);
    }),

    'console: a label and a maintenance take effect only after their effects were confirmed': () => visit(true, async (page) => {
      const cluster = async () => (await site.call('muster.v1.Fleet/Describe', { id: 'moved' })).cluster;
      await site.addIncident('moved');
      await manage('SetPolicy', { policy: { name: 'students', selector: 'team=campus', principals: ['group:students'], roles: ['clusterAdmin'] } });
      await page.goto(`${site.url}/cluster/edit?id=moved`);
      await fill(page, { labels: 'team=campus' });
      await follow(page, button(page, 'Save'));
      assert.match(await text(page), /Policy students grants clusterAdmin to group:students in 1 cluster: moved/);
      assert.deepEqual(await check(page, '/cluster/edit, effects', pictures), []);
      assert.deepEqual((await cluster()).labels, {});
      await follow(page, button(page, 'Save'));
      assert.deepEqual((await cluster()).labels, { team: 'campus' });

      await page.goto(`${site.url}/maintenance/start`);
      for (const [selector, effect] of [['team=typo', /covers no further cluster/], ['team=campus', /covers 1 cluster: moved.*incidents end/s]]) {
        await fill(page, { name: 'patch', selector });
        await follow(page, button(page, 'Create the silence'));
        assert.match(await text(page), effect);
      }
      assert.ok(!(await cluster()).maintenanceUntil);
      await follow(page, button(page, 'Create the silence'));
      assert.ok((await cluster()).maintenanceUntil);
    }),

    'console: a lock needs a confirmation, and its page follows the clusters': () => visit(true, async (page) => {
      const user = 'eve@example.com';
      for (const id of ['near', 'away', 'alone']) await site.enroll(id);
      await site.sync('near');
      await site.sync('away', { problem: 'cannot revoke tokens' });
      await open(page, 'People', 'Locks');
      await follow(page, link(page, 'Lock a user'));
      await fill(page, { user: 'pach:root' });
      await follow(page, button(page, 'Continue'));
      assert.match(await page.getByRole('alert').innerText(), /Only users can be locked/);
      await fill(page, { user });
      await follow(page, button(page, 'Continue'));
      assert.match(await text(page), /Every managed cluster revokes.*Check the spelling/s);
      await fill(page, { reason: 'has left', confirmation: 'eve' });
      await follow(page, button(page, 'Lock the user'));
      assert.ok(!await isLocked(user));
      await fill(page, { confirmation: user });
      await follow(page, button(page, 'Lock the user'));
      await sees(page, `user:${user}`);
      assert.ok(await isLocked(user));
      assert.match(await text(page), /This lock matched nobody.*Check the spelling/);
      assert.equal(await page.getByRole('status').count(), 0);
      assert.match(await row(page, 'near').innerText(), /Pending/);
      assert.match(await row(page, 'away').innerText(), /Unreachable\s+Cannot revoke tokens/);
      assert.match(await row(page, 'alone').innerText(), /Not managed/);
      assert.match(await text(page), /has left.*pachctl auth revoke --user user:eve@example.com/s);
      await site.sync('near');
      await row(page, 'near').getByText('Confirmed').waitFor();
      assert.doesNotMatch(await text(page), /have revoked/);

      assert.match(await (await page.request.get(`${site.url}/locks/lock?user=${user}`)).text(), /locked already/);
      for (const [part, expected] of [['EVE', /user:eve@.*1 result/s], ['bob', /Nothing matches/]]) {
        assert.match(await (await page.request.get(`${site.url}/locks?text=${part}`)).text(), expected);
      }

      await follow(page, link(page, 'Unlock'));
      await follow(page, button(page, 'Unlock the user'));
      assert.ok(!await isLocked(user));
      assert.equal(await row(page, `user:${user}`).count(), 0);
      await follow(page, link(page, 'Show unlocked users'));
      assert.match(await row(page, `user:${user}`).innerText(), /Unlocked/);
    }),

    'console: the files of an enrollment can be downloaded': () => visit(true, async (page) => {
      await open(page, 'Clusters', 'Enrollment');
      await follow(page, link(page, 'Enroll a cluster'));
      await fill(page, { id: 'filed', url: 'filed.example', namespace: 'data' });
      await follow(page, button(page, 'Create the files'));
      assert.match(await page.getByRole('alert').innerText(), /must be https/);
      await fill(page, { url: 'https://filed.example' });
      await follow(page, button(page, 'Create the files'));
      assert.match(await page.locator('#instructions').innerText(), /--namespace data -f muster-filed\/agent.yaml/);
      assert.deepEqual(await check(page, '/enrollment/cluster, created', pictures), []);

      const [download] = await Promise.all([page.waitForEvent('download'), link(page, 'Download agent.yaml').click()]);
      const values = (await (await download.createReadStream()).toArray()).join('');
      const enrollmentToken = values.match(/enrollmentToken: "(.*)"/)[1];
      assert.ok((await site.send('muster.v1.Management/Enroll', { ...site.enrollment('filed'), enrollmentToken, dryRun: true }, '')).ok);
    }),

    'console: an enrollment token is shown once, and works until it is revoked': () => visit(true, async (page) => {
      await open(page, 'Clusters', 'Enrollment');
      await follow(page, link(page, 'Create a token'));
      await fill(page, { uses: '0', labels: 'team=guests' });
      await follow(page, button(page, 'Create the token'));
      assert.match(await page.getByRole('alert').innerText(), /must be 1 to 1000/);
      await fill(page, { uses: '2' });
      await follow(page, button(page, 'Create the token'));
      const enrollmentToken = await page.locator('#instructions code').last().innerText();
      assert.deepEqual(await check(page, '/enrollment/token, created', pictures), []);
      const enroll = (id) => site.send('muster.v1.Management/Enroll', { ...site.enrollment(id), enrollmentToken }, '');
      const enrolled = await (await enroll('guest-1')).json();
      assert.deepEqual(enrolled.labels, { team: 'guests' }, JSON.stringify(enrolled));

      await follow(page, link(page, 'Done'));
      assert.ok(!(await page.content()).includes(enrollmentToken));
      assert.match(await row(page, 'guest-1').innerText(), /Install its agent/);
      assert.equal(await row(page, 'localhost').count(), 0);
      await follow(page, page.getByRole('row').filter({ hasText: '1 of 2' }).getByRole('link'));
      await follow(page, button(page, 'Revoke the token'));
      assert.equal((await enroll('guest-2')).status, 401);
      await site.sync('guest-1');
      await page.reload();
      assert.equal(await row(page, 'guest-1').count(), 0);
    }),
  };
}
