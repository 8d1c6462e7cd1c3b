// From a notification to a silence, on a phone, with only the role onCall.

import assert from 'node:assert/strict';
import http from 'node:http';

import { until } from '../replicas.mjs';
import { NARROW, check } from './crawl.mjs';
import { button, enterToken, fill, follow, link, sees, text } from './site.mjs';

/// Returns the data of the first event that a webhook gets about a new incident of the cluster.
async function notificationAbout(site, id) {
  const events = [];
  const webhook = http.createServer(async (request, response) => {
    const body = Buffer.concat(await request.toArray()).toString();
    if (body) events.push(JSON.parse(body));
    response.end();
  });
  await new Promise((done) => webhook.listen(0, '127.0.0.1', done));
  await site.group.admin(['receiver', 'create', 'webhook', 'phone', `http://127.0.0.1:${webhook.address().port}`]);

  await site.addIncident(id);
  const event = await until('the notification', () => events.find((it) => it.subject === id && it.data.incident));
  await site.group.admin(['receiver', 'delete', 'phone', '--yes']);
  webhook.close();
  return event.data;
}

export function onCallScenarios(site, pictures) {
  const phone = NARROW['320 px'];

  async function inspect(page, step) {
    assert.deepEqual(await check(page, `/on-call, ${step}`, pictures), []);
    await page.setViewportSize(phone);
  }

  return {
    'console: on call with a phone, from the notification to the silence': () => site.visit({}, async (page) => {
      const token = await site.addRobot('pager', 'onCall');
      const notification = await notificationAbout(site, 'paged');
      await page.setViewportSize(phone);

      // The runbook needs no login.
      await page.goto(notification.runbook_url);
      await sees(page, 'MusterClusterRejected');
      await page.goto(notification.console_url);
      await enterToken(page, token);
      await link(page, 'Open the runbook').waitFor();
      await inspect(page, '1 incident');
      await follow(page, link(page, 'Open the runbook'));
      assert.match(await text(page), /lists the clusters that need a repair/);
      await inspect(page, '2 runbook');

      await page.goBack();
      await follow(page, link(page, 'Acknowledge'));
      await follow(page, button(page, 'Acknowledge'));
      assert.equal((await site.incident('paged')).acknowledgement.principal, 'robot:pager');

      await follow(page, link(page, 'Open the cluster'));
      assert.equal(await page.getByRole('link', { name: /^(Edit|Delete)/ }).count(), 0);
      await inspect(page, '3 cluster');
      await page.goBack();
      await follow(page, link(page, 'Silence'));
      assert.equal(await page.getByLabel('Duration').inputValue(), '7200');
      await fill(page, { reason: 'the secret is being replaced' });
      await inspect(page, '4 silence');
      while (await button(page, 'Create the silence').count()) await follow(page, button(page, 'Create the silence'));
      await until('the end of the incident', async () => !await site.incident('paged'));

      await page.goto(`${site.url}/runbooks/a-cluster-is-down`);
      await inspect(page, '5 runbook with a table');
    }),
  };
}
