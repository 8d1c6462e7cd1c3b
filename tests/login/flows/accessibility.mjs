// Checks each kind of page with axe-core, in both colour schemes, with and without a brand.

import assert from 'node:assert/strict';
import fs from 'node:fs';

import axe from 'axe-core';

import { startDeviceLogin } from './sign-in.mjs';

const LOGO = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 40 40"><circle cx="20" cy="20" r="20" fill="#e8590c"/></svg>';
const HELP = 'https://help.example/sign-in?from=muster&language=en';
/// Wider than the window.
const LONG_NAME = 'accounts_of_the_international_company';

/// One for each replica. A dark and a light colour each lack contrast in one of the schemes.
const BRANDS = [
  { id: 'no brand' },
  { id: 'dark brand', name: 'Ames & <Sons>', color: '#14285a' },
  { id: 'light brand', name: 'The International Company for Long Names', color: '#ffd500' },
];

export function setBrands(group) {
  fs.writeFileSync(group.file('logo.svg'), LOGO);
  for (const [at, { name, color }] of BRANDS.entries()) {
    if (!name) continue;
    group.members[at].flags = ['--brand-name', name, '--brand-color', color, '--brand-logo', group.file('logo.svg'), '--brand-help-url', HELP];
  }
}

/// Adds the connectors for the password form and the form with a SAML request, so that no server is needed.
export async function addConnectors(site) {
  await site.addConnector({ id: LONG_NAME, type: 'mockPassword', config: { username: 'admin', password: 'password' } });
  await site.addConnector({ id: 'totp', type: 'mockPassword', config: { username: 'admin', password: 'password', requireTOTP: true } });
  const caData = site.group.authority().toString('base64');
  await site.addConnector({ id: 'form', type: 'saml', config: { ssoURL: `${site.wiki.url}/unused`, ssoIssuer: 'urn:unused', caData } });
}

/// Goes through all pages, and calls `check` with the template of each.
async function tour(site, member, visitor, check) {
  const { page } = visitor;
  const enter = async (label, text) => page.getByLabel(label).fill(text);
  await page.goto(site.wiki.url);
  await page.getByRole('link', { name: 'form', exact: true }).click();
  await check('request_form', 'Sign in');

  await page.goto(site.wiki.url);
  await visitor.choose({ id: 'totp' });
  await enter('Username', 'admin');
  await enter('Password', 'password');
  await visitor.press('Sign in');
  await check('totp_form', 'Set up one-time codes');

  const terminal = await site.group.login('tour', member.at);
  await page.goto(terminal.url);
  await visitor.choose({ id: LONG_NAME });
  await check('password_form', 'Sign in');
  await enter('Username', 'admin');
  await enter('Password', 'wrong');
  await visitor.press('Sign in');
  await page.getByRole('alert').waitFor();
  await check('password_form', 'Sign in', 'wrong');
  await enter('Password', 'password');
  await visitor.press('Sign in');
  await check('message', 'You are signed in', 'success');
  await page.goto(site.balancer.url);
  await check('message', 'This link is incomplete', 'failure');

  await page.goto(`${site.url}/logout`);
  await check('logout_form', 'Sign out');
  await visitor.press('Sign out');
  await check('message', 'You are signed out', 'signed-out');
  await page.goto(site.wiki.url);
  await page.getByText('Last used').waitFor();
  await check('connector_selection', 'Sign in');
  await page.goto(`${site.url}/auth?client_id=unknown`);
  await check('message', 'This application is unknown', 'error-number');

  const { login, code } = await startDeviceLogin(site.group, 'tour', member);
  await page.goto(login.url);
  await check('device_code_form', 'Sign in a device');
  await enter('Code', 'BBBB-BBBB');
  await visitor.press('Continue');
  await page.getByRole('alert').waitFor();
  await check('device_code_form', 'Sign in a device', 'wrong');
  await enter('Code', code);
  await visitor.press('Continue');
  await page.getByText(code).waitFor();
  await check('device_confirmation', 'Sign in a device');
  await page.getByRole('link', { name: 'Cancel' }).click();
  await visitor.sees('The device is not signed in');
}

/// Violations and undecided results of axe-core, with its rules for WCAG 2.2.
export function findings(page) {
  return page.evaluate(async () => {
    const resultTypes = ['violations', 'incomplete'];
    const { violations, incomplete } = await window.axe.run({ rules: { 'target-size': { enabled: true } }, preload: false, resultTypes });
    return [...violations, ...incomplete].flatMap(({ id, nodes }) => nodes.map((it) => `${id}: ${it.html}: ${it.failureSummary}`));
  });
}

async function assertBrand(page, { name }) {
  assert.ok((await page.title()).endsWith(` · ${name ?? 'Muster'}`));
  const shown = await page.evaluate(() => ({
    // biome-ignore lint/performance/useDomNodeTextContent: only visible text counts.
    name: document.querySelector('header')?.innerText.trim(),
    hasLogo: document.querySelector('header img')?.naturalWidth > 0,
    help: [...document.querySelectorAll('footer a')].find((it) => it.textContent === 'Get help')?.href,
  }));
  assert.deepEqual(shown, { name, hasLogo: Boolean(name), help: name && HELP });
}

export function accessibilityScenarios(site, visit, { templates, pictures }) {
  const scenario = (brand, member) => visit({ scripts: true }, async (visitor) => {
    const { page } = visitor;
    const [found, checked] = [[], new Set(['layout.html'])];
    page.on('console', (said) => { if (/Content.Security.Policy/.test(said.text())) found.push(said.text()); });
    // Keeps the form that would send itself.
    await page.addInitScript(() => { HTMLFormElement.prototype.submit = () => {}; });
    // The narrowest window in which WCAG forbids scrolling sideways.
    await page.setViewportSize({ width: 320, height: 720 });
    site.front.only = member;
    site.balancer.to = member.at;
    await tour(site, member, visitor, async (template, title, variant = '') => {
      await visitor.sees(title);
      await page.waitForLoadState();
      await assertBrand(page, brand);
      await page.evaluate(axe.source);
      for (const colorScheme of ['light', 'dark']) {
        const name = [brand.id, colorScheme, template, variant].join(' ').trim();
        await page.emulateMedia({ colorScheme });
        found.push(...(await findings(page)).map((it) => `${name}: ${it}`));
        if (await page.evaluate(() => document.documentElement.scrollWidth > window.innerWidth)) found.push(`${name}: too wide`);
        if (pictures) await page.screenshot({ path: `${pictures}/${name.replaceAll(' ', '-')}.png`, fullPage: true });
      }
      checked.add(`${template}.html`);
    });
    site.front.only = null;
    assert.deepEqual(found, []);
    const expected = fs.readdirSync(templates).filter((it) => it !== 'console');
    assert.deepEqual([...checked].sort(), expected.sort(), 'the tour lacks a template');
  });
  return Object.fromEntries(BRANDS.map((brand, at) => [`axe-core finds nothing: ${brand.id}`, () => scenario(brand, site.group.members[at])]));
}
