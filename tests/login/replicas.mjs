// Three replicas on the loopback, configured with the environment variables of Pachyderm's chart, and the
// command line.

import { spawn } from 'node:child_process';
import dgram from 'node:dgram';
import fs from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { checkServerIdentity } from 'node:tls';
import readline from 'node:readline';
import { text } from 'node:stream/consumers';

import grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

const TIMEOUT_MS = 90_000;
export const ROOT = 'the root token that these tests know';

/// Polls `probe` until it returns a true value.
export async function until(what, probe, timeoutMs = TIMEOUT_MS) {
  const deadline = Date.now() + timeoutMs;
  for (;;) {
    const found = await probe();
    if (found) return found;
    if (Date.now() > deadline) throw new Error(`timeout after ${timeoutMs / 1000} s, waiting for ${what}`);
    await new Promise((done) => setTimeout(done, 50));
  }
}

/// Yields ports without a listener. It reserves them in blocks, as tests/it/support/ports.rs describes.
async function* findUnusedPorts() {
  for (let step = 0; step < 360; step += 1) {
    const first = 12_000 + ((process.pid + step) % 360) * 50;
    const isReserved = await new Promise((done) => {
      const reservation = dgram.createSocket('udp4').unref();
      reservation.once('error', () => done(false));
      reservation.bind(first, '127.0.0.1', () => done(true));
    });
    if (!isReserved) continue;
    for (let port = first + 1; port < first + 50; port += 1) {
      const isFree = await new Promise((done) => {
        const probe = net.createServer();
        probe.once('error', () => done(false));
        probe.listen(port, '127.0.0.1', () => probe.close(() => done(true)));
      });
      if (isFree) yield port;
    }
  }
}

const unusedPorts = findUnusedPorts();

export async function freePorts(count) {
  const found = [];
  while (found.length < count) found.push((await unusedPorts.next()).value);
  return found;
}

/// A load balancer for the login pages, which uses one replica at a time.
export class Balancer {
  constructor(port, group) {
    this.url = `http://127.0.0.1:${port}/authorization-code/callback`;
    this.port = port;
    this.group = group;
    this.codes = [];
    this.reset();
    this.server = http.createServer((request, response) => {
      const asked = new URL(request.url, this.url);
      this.change(asked);
      if (asked.searchParams.get('code')) this.codes.push(asked.searchParams.get('code'));
      if (this.holds) {
        response.setHeader('content-type', 'text/html');
        response.end('<h1>held</h1>');
        return;
      }
      const port = this.group.members[this.to].login;
      const onward = http.get({ host: '127.0.0.1', port, path: `${asked.pathname}${asked.search}`, headers: request.headers }, (answer) => {
        response.writeHead(answer.statusCode, answer.headers);
        answer.pipe(response);
      });
      onward.on('error', () => { response.statusCode = 502; response.end('<h1>nobody</h1>'); });
    });
  }

  /// Sends unchanged requests to the second replica.
  reset() {
    this.to = 1;
    this.holds = false;
    this.change = () => {};
  }

  start() {
    return new Promise((done) => this.server.listen(this.port, '127.0.0.1', done));
  }
}

export class Group {
  constructor(muster, protos, ports, folder) {
    this.muster = muster;
    this.folder = folder;
    this.logins = [];
    this.members = [0, 1, 2].map((at) => {
      const [rpc, ops, peer, login, identity] = ports.slice(at * 5, at * 5 + 5);
      return { at, rpc, ops, peer, login, identity, hasTls: false, flags: [], process: null };
    });
    const definition = loadSync('auth/auth.proto', { includeDirs: [protos], keepCase: true });
    this.Auth = grpc.loadPackageDefinition(definition).auth_v2.API;
  }

  static async make(muster, protos) {
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'muster-login-'));
    const group = new Group(muster, protos, await freePorts(15), folder);
    fs.writeFileSync(group.file('token'), 'a token that the replicas share\n');
    fs.writeFileSync(group.file('data-key'), 'a data key of more than thirty-two bytes\n');
    await group.run(['license', 'keygen', '--out', group.file('authority')]);
    await group.run(['tls', 'init', '--out', group.file('tls'), '--replica', 'issuer=127.0.0.1']);
    return group;
  }

  file(name) {
    return path.join(this.folder, name);
  }

  /// Runs a command that must succeed, and returns its standard output. Asynchronous, because the command
  /// may need the provider in this process.
  run(words, more = {}, input = '') {
    const env = { PATH: process.env.PATH, HOME: this.folder, ...more };
    const child = spawn(this.muster, words, { env });
    const [out, err] = [text(child.stdout), text(child.stderr)];
    child.stdin.on('error', () => {}).end(input);
    return new Promise((done, failed) => {
      child.once('error', failed);
      child.once('close', async (code) => {
        if (code === 0) done(await out);
        else failed(new Error(`muster ${words.join(' ')}: ${code}: ${await err}`));
      });
    });
  }

  async start() {
    const code = (await this.run([
      'license', 'issue', '--key', this.file('authority.key'), '--expires', '2099-01-31T22:13:42Z',
    ])).trim();
    this.environment = {
      PATH: process.env.PATH,
      HOME: this.folder,
      LICENSE_KEY: code,
      ENTERPRISE_SECRET: 'the secret of the server itself',
      ACTIVATE_AUTH: 'true',
      AUTH_ROOT_TOKEN: ROOT.replaceAll(' ', '-'),
    };
    for (const member of this.members) this.launch(member);
    for (const member of this.members) await this.waitReady(member);
  }

  launch(member) {
    const loopback = (port) => `127.0.0.1:${port}`;
    const words = [
      'serve',
      '--data', this.file(`data-${member.at}`),
      '--name', `r${member.at}`,
      '--grpc-listen', loopback(member.rpc),
      '--ops-listen', loopback(member.ops),
      '--peer-listen', loopback(member.peer),
      '--login-listen', loopback(member.login),
      '--identity-listen', loopback(member.identity),
      '--allow-mock-connectors',
      '--initial-cluster', this.members.map((it) => `r${it.at}=${loopback(it.peer)}`).join(','),
      '--bootstrap-token-file', this.file('token'),
      '--data-key-file', this.file('data-key'),
      '--license-public-key', this.file('authority.pub'),
      '--issuer-ca', this.file('tls/api-ca.crt'),
      '--drain-delay', '0s',
      ...member.flags,
    ];
    if (member.hasTls) {
      words.push('--tls-cert', this.file('tls/issuer/api.crt'), '--tls-key', this.file('tls/issuer/api.key'));
    }
    const log = fs.openSync(this.file(`log-${member.at}`), 'a');
    member.process = spawn(this.muster, words, { env: this.environment, stdio: ['ignore', log, log] });
    fs.closeSync(log);
  }

  async waitReady(member) {
    await until(`r${member.at} to be ready`, async () => {
      if (member.process.exitCode !== null) throw new Error(`r${member.at} exited with ${member.process.exitCode}`);
      try {
        return (await fetch(`http://127.0.0.1:${member.ops}/readyz`)).ok;
      } catch {
        return false;
      }
    });
  }

  /// Waits for a leader.
  leader() {
    return until('a leader', async () => {
      for (const member of this.members.filter((it) => it.process)) {
        try {
          if ((await fetch(`http://127.0.0.1:${member.ops}/leaderz`)).ok) return member;
        } catch { /* not yet */ }
      }
      return null;
    });
  }

  /// Sends SIGKILL.
  async kill(member) {
    const ended = new Promise((done) => member.process.once('exit', done));
    member.process.kill('SIGKILL');
    await ended;
    member.process = null;
  }

  async restart(member) {
    this.launch(member);
    await this.waitReady(member);
  }

  callback(at) {
    return `http://127.0.0.1:${this.members[at].login}/authorization-code/callback`;
  }

  /// The environment variables of a user of this replica, or of this address.
  person(name, at) {
    return {
      PACHD_ADDRESS: typeof at === 'string' ? at : `grpc://127.0.0.1:${this.members[at].rpc}`,
      PACH_CONFIG: this.file(`config-${name}.json`),
    };
  }

  /// Runs a command with the root token.
  async admin(words, input) {
    const who = this.person('root', 0);
    if (!fs.existsSync(who.PACH_CONFIG)) {
      await this.run(['config', 'set', 'context', 'it'], who, `{"pachd_address": "${who.PACHD_ADDRESS}"}`);
      await this.run(['config', 'set', 'active-context', 'it'], who);
      await this.run(['auth', 'use-auth-token'], who, `${this.environment.AUTH_ROOT_TOKEN}\n`);
    }
    return this.run(words, who, input);
  }

  /// Runs `muster auth login`. Returns the URL, a promise of the exit, and a function for the output so far.
  async login(name, at, ...flags) {
    const who = this.person(name, at);
    await this.run(['config', 'set', 'context', 'it', '--overwrite'], who, `{"pachd_address": "${who.PACHD_ADDRESS}"}`);
    await this.run(['config', 'set', 'active-context', 'it'], who);
    const env = { PATH: process.env.PATH, HOME: this.folder, SSL_CERT_FILE: this.file('tls/api-ca.crt'), ...who };
    const child = spawn(this.muster, ['auth', 'login', '--no-browser', ...flags], { env, stdio: ['ignore', 'pipe', 'pipe'] });
    this.logins.push(child);
    let [stdout, stderr] = ['', ''];
    child.stdout.on('data', (said) => { stdout += said; });
    child.stderr.on('data', (said) => { stderr += said; });
    const ended = new Promise((done) => child.once('close', (code) => done({ code, stderr })));
    const lines = readline.createInterface({ input: child.stdout });
    const url = await new Promise((found, lost) => {
      lines.on('line', (line) => { if (line.startsWith('http')) found(line); });
      ended.then(() => lost(new Error(`no URL: ${stderr}`)));
    });
    return { url, ended, who, output: () => stdout };
  }

  async whoami(who) {
    return JSON.parse(await this.run(['auth', 'whoami', '-o', 'json'], who));
  }

  /// The CA of the issuer and of the replica with TLS.
  authority() {
    return fs.readFileSync(this.file('tls/api-ca.crt'));
  }

  /// A certificate of that CA for 127.0.0.1, and its key.
  tls() {
    return { cert: fs.readFileSync(this.file('tls/issuer/api.crt')), key: fs.readFileSync(this.file('tls/issuer/api.key')) };
  }

  /// Sends a request to `auth_v2.API` of one replica.
  async call(at, method, request) {
    // grpc-js would send the IP address as the server's name, which Node.js refuses.
    const options = { 'grpc.ssl_target_name_override': 'localhost' };
    const verify = { checkServerIdentity: (_, certificate) => checkServerIdentity('127.0.0.1', certificate) };
    const credentials = this.members[at].hasTls
      ? grpc.credentials.createSsl(this.authority(), null, null, verify)
      : grpc.credentials.createInsecure();
    const client = new this.Auth(`127.0.0.1:${this.members[at].rpc}`, credentials, options);
    try {
      return await new Promise((done, failed) => {
        client[method](request, (error, answer) => (error ? failed(error) : done(answer)));
      });
    } finally {
      client.close();
    }
  }

  /// The tokens in the configuration files of all users.
  tokens() {
    const files = fs.readdirSync(this.folder).filter((it) => /^config-.*\.json$/.test(it));
    const all = files.map((it) => fs.readFileSync(this.file(it), 'utf8'));
    return all.flatMap((it) => [...it.matchAll(/"session_token": *"([^"]+)"/g)].map((found) => found[1]));
  }

  /// The files in all data folders.
  data() {
    const folders = this.members.map((it) => this.file(`data-${it.at}`));
    const below = folders.flatMap((it) => fs.readdirSync(it, { recursive: true }).map((name) => path.join(it, name)));
    return below.filter((it) => fs.statSync(it).isFile()).map((it) => ({ name: it, bytes: fs.readFileSync(it) }));
  }

  logs() {
    return this.members.map((it) => fs.readFileSync(this.file(`log-${it.at}`), 'utf8'));
  }

  end(failed) {
    for (const member of this.members) member.process?.kill('SIGKILL');
    for (const login of this.logins) login.kill('SIGKILL');
    if (failed && this.environment) {
      this.logs().forEach((log, at) => {
        console.log(`---- r${at} ----`);
        console.log(log.split('\n').slice(-40).join('\n'));
      });
    }
    fs.rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }
}
