// Forms that are sent late, or twice.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

import { until } from '../replicas.mjs';
import { button, fill, follow, link, open, sees, text } from './site.mjs';

/// Submits the page's form twice, as a slow double click does. Returns how many requests reach the load balancer.
async function submitTwice(page, front, nextTitle) {
  let posts = 0;
  front.before = async (step) => {
    if (!step.startsWith('POST ') || !/(login|sign-in)$/.test(step)) return;
    posts += 1;
    await sleep(600);
  };
  await page.waitForLoadState();
  await page.evaluate(() => {
    for (const delay of [0, 200]) setTimeout(() => document.forms[0].requestSubmit(), delay);
  });
  await sees(page, nextTitle);
  front.before = () => {};
  return posts;
}

export function repeatScenarios(site) {
  const visit = (flow) => site.visit({ token: site.root }, flow);

  return {
    async 'console: a double click sends a sign-in form once'() {
      await site.visit({}, async (page) => {
        await page.goto(site.url);
        await page.getByLabel(/token/i).fill(site.root);
        assert.equal(await submitTwice(page, site.front, 'Overview'), 1);
      });
      await site.visit({}, async (page) => {
        await page.goto(site.url);
        await link(page, 'Sign in with your company account').click();
        await page.getByLabel('Username').fill('admin');
        await page.getByLabel('Password').fill('password');
        assert.equal(await submitTwice(page, site.provider, 'Overview'), 1);
      });
    },

    'console: an incident that resolves does not hinder the acknowledgement of another': () => visit(async (page) => {
      const [stays, ends] = [await site.addIncident('stays'), await site.addIncident('ends')];
      await page.goto(`${site.url}/incidents/acknowledge?id=${ends.id}&id=${stays.id}`);
      await site.call('license_v2.API/DeleteCluster', { id: 'ends' });
      await until('the end of the incident', async () => !await site.incident('ends'));

      await fill(page, { note: 'on it' });
      await follow(page, button(page, 'Acknowledge'));
      await page.getByText('You have acknowledged 1 incident. 1 incident is resolved already.').waitFor();
      assert.equal((await site.incident('stays')).acknowledgement.note, 'on it');
    }),

    'console: a reload creates no second enrollment token': () => visit(async (page) => {
      await open(page, 'Clusters', 'Enrollment', 'Create a token');
      await fill(page, { description: 'reloaded' });
      await follow(page, button(page, 'Create the token'));
      await page.reload();
      assert.match(await text(page), /has created its token already/);

      const { tokens } = await site.call('muster.v1.Management/ListEnrollmentTokens');
      assert.equal(tokens.filter((it) => it.description === 'reloaded').length, 1);
    }),
  };
}
