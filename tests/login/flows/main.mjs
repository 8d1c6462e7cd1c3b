// Sign-in through real servers: main.mjs MUSTER REPOSITORY 'SERVER …' [--pictures FOLDER] [TEST …]

import fs from 'node:fs';

import { chromium } from 'playwright-core';

import { Group, freePorts } from '../replicas.mjs';
import { runScenarios } from '../scenarios.mjs';
import { accessibilityScenarios, addConnectors, setBrands } from './accessibility.mjs';
import { signInScenarios } from './sign-in.mjs';
import { Site } from './site.mjs';
import { totpScenarios } from './totp.mjs';
import { Visitor } from './visitor.mjs';

const [muster, repository, list, ...rest] = process.argv.slice(2);
const names = list.split(' ').filter(Boolean);
const pictures = rest[0] === '--pictures' ? rest.splice(0, 2)[1] : null;
if (pictures) fs.mkdirSync(pictures, { recursive: true });

const begun = Date.now();
const group = await Group.make(muster, `${repository}/proto/proto`);
const servers = [];
process.on('exit', (code) => {
  for (const server of servers) {
    server.stop();
    if (code !== 0) console.log(`---- ${server.name} ----\n${server.log()}`);
  }
  group.end(code !== 0);
});
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));

// The first 15 are those of the replicas.
const ports = (await freePorts(17 + names.length)).slice(15);
const site = new Site(group, ports.splice(0, 2));
for (const name of names) {
  const { default: Kind } = await import(`../servers/${name}.mjs`);
  servers.push(new Kind({ name, group, port: ports.pop(), muster: site.url }));
}
// Some servers take long to start, so the first tests run meanwhile.
const versions = servers.map((server) => server.start());

setBrands(group);
await site.start();
await addConnectors(site);
const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] });
const visit = (options, flow) => Visitor.with(browser, options, flow);
await runScenarios(accessibilityScenarios(site, visit, { templates: `${repository}/src/web/templates`, pictures }), rest);

for (const [at, server] of servers.entries()) {
  console.log(`${server.name} ${await versions[at]}, Chromium ${browser.version()}`);
  await visit({ scripts: false }, ({ page }) => site.connect(server, page));
  await runScenarios(signInScenarios(site, server, visit), rest);
  if (server.name === 'openldap') await runScenarios(totpScenarios(site, server, visit), rest);
  await server.stop();
}
await browser.close();
console.log(`login tests with real servers: ok, ${((Date.now() - begun) / 1000).toFixed(0)} s`);
process.exit(0);
