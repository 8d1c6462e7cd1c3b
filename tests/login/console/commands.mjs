// The real parser reads each `muster` command that a page shows. With --help, it runs none.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';

const [muster, repository] = process.argv.slice(2);
const PARSE = 'muster() { for word; do shift; [ "$word" != -- ] || set -- "$@" --help; set -- "$@" "$word"; done; "$MUSTER" "$@" --help; }';
const checked = new Set();

/// Returns what is wrong with a text, if it is a command.
export function checkCommand(text) {
  if (!text.startsWith('muster ') || checked.has(text)) return [];
  checked.add(text);
  const filled = text.replace(' KIND ', ' slack ').replace(/ (CLUSTER_)?URL( |$)/, ' https://pachyderm.example ');
  const ran = spawnSync('/bin/sh', ['-c', `${PARSE}\n${filled}`], { env: { MUSTER: muster }, encoding: 'utf8' });
  return ran.status === 0 ? [] : [`${text}: ${ran.stderr}`];
}

export const commandScenarios = {
  'console: the commands of pages in other states are valid, too': () => {
    const files = fs.readdirSync(`${repository}/src/web`, { recursive: true }).filter((name) => /console\/(pages\/.*\.rs|.*\.html)$/.test(name));
    const source = files.map((name) => fs.readFileSync(path.join(repository, 'src/web', name), 'utf8')).join('\n');
    const commands = [...source.matchAll(/(?:<code>muster |"muster |muster\(\s*")([^"<{\\]+)["<]/g)].map((match) => `muster ${match[1]}`);
    assert.ok(commands.length > 50, `${commands.length} commands`);
    assert.deepEqual(commands.flatMap(checkCommand), []);
    assert.equal(checkCommand('muster cluster list --unknown').length, 1);
  },
};
