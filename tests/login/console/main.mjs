// The console in a browser: main.mjs MUSTER REPOSITORY [--pictures FOLDER] [TEST …]

import fs from 'node:fs';

import { chromium } from 'playwright-core';

import { Group, freePorts } from '../replicas.mjs';
import { runScenarios } from '../scenarios.mjs';
import { claimScenarios } from './claims.mjs';
import { commandScenarios } from './commands.mjs';
import { crawlScenarios } from './crawl.mjs';
import { dailyScenarios } from './daily.mjs';
import { editingScenarios } from './editing.mjs';
import { guardScenarios } from './guards.mjs';
import { layoutScenarios } from './layout.mjs';
import { liveScenarios } from './live.mjs';
import { managementScenarios } from './management.mjs';
import { onCallScenarios } from './on-call.mjs';
import { oneStoryScenarios } from './one-story.mjs';
import { repeatScenarios } from './repeats.mjs';
import { sessionScenarios } from './sessions.mjs';
import { Site } from './site.mjs';
import { taskScenarios } from './tasks.mjs';

const [muster, repository, ...rest] = process.argv.slice(2);
const pictures = rest[0] === '--pictures' ? rest.splice(0, 2)[1] : null;
if (pictures) fs.mkdirSync(pictures, { recursive: true });

const begun = Date.now();
const group = await Group.make(muster, `${repository}/proto/proto`);
process.on('exit', (code) => group.end(code !== 0));
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));

const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] });
// The first 15 are those of the replicas.
const site = new Site(group, browser, (await freePorts(18)).slice(15));
await site.start();
await runScenarios({
  ...sessionScenarios(site),
  ...taskScenarios(site),
  ...managementScenarios(site, pictures),
  ...dailyScenarios(site, pictures),
  ...editingScenarios(site, pictures),
  ...onCallScenarios(site, pictures),
  ...crawlScenarios(site, pictures),
  ...commandScenarios,
  ...repeatScenarios(site),
  ...layoutScenarios(site, pictures),
  ...oneStoryScenarios(site, pictures),
  ...claimScenarios(site, pictures),
  ...liveScenarios(site),
  // The last of them turns auth off.
  ...guardScenarios(site),
}, rest);
await browser.close();
console.log(`console tests: ok, ${((Date.now() - begun) / 1000).toFixed(0)} s`);
process.exit(0);
