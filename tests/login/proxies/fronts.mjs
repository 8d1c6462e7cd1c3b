// What can serve the one address of a group: the proxies of the manual with its configurations, or a replica itself.

import assert from 'node:assert/strict';
import fs from 'node:fs';

import { INSTALLED, Server } from '../servers/server.mjs';

export const sharedFlags = (member) => ['--shared-listen', `127.0.0.1:${member.shared}`, '--trusted-proxy', '127.0.0.1'];

class ReverseProxy extends Server {
  /// `port` has TLS, and `plainPort` redirects to it.
  constructor({ name, group, port, plainPort, manual }) {
    super({ name, group, port });
    Object.assign(this, { plainPort, manual, address: '127.0.0.1' });
  }

  /// The manual's blocks in a language, with the addresses and files of the test.
  blocks(language, replacements) {
    const blocks = [...fs.readFileSync(this.manual, 'utf8').matchAll(new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, 'gs'))];
    let text = blocks.map((it) => it[1]).join('\0');
    for (const [from, to] of Object.entries({
      ...Object.fromEntries(this.group.members.map((it) => [`10.0.0.1${it.at + 1}:31660`, `127.0.0.1:${it.shared}`])),
      ...replacements,
    })) {
      assert.ok(text.includes(from), `the manual's configuration has no ${from}`);
      text = text.replaceAll(from, to);
    }
    return text.split('\0');
  }
}

class Nginx extends ReverseProxy {
  async start() {
    const files = this.group.file('tls/issuer/api');
    const blocks = this.blocks('nginx', {
      'ssl_certificate /etc/nginx/conf.d/muster.pem': `ssl_certificate ${files}.crt`,
      '/etc/nginx/conf.d/muster.pem': `${files}.key`,
      '/etc/nginx/conf.d/muster-ca.crt': `${files}.crt`,
      'grpcs://': 'grpc://',
      'listen 80': `listen 127.0.0.1:${this.plainPort}`,
      'listen 443': `listen 127.0.0.1:${this.port}`,
      'https://muster.example': `https://127.0.0.1:${this.port}`,
    });
    const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((it) => `${it}_temp_path ${this.file(it)};`).join('\n');
    const process = `daemon off; master_process off; pid ${this.file('pid')}; error_log stderr; events {}`;
    const file = this.write('nginx.conf', `${process}\nhttp {\naccess_log off;\n${folders}\n${blocks.join('')}}`);
    await this.launch(`${INSTALLED}/nginx/usr/sbin/nginx`, ['-e', 'stderr', '-c', file]);
  }
}

class Traefik extends ReverseProxy {
  async start() {
    const [settings, routes] = this.blocks('yaml', {
      '/etc/ssl/muster': this.group.file('tls/issuer/api'),
      '":80"': `127.0.0.1:${this.plainPort}`,
      '":443"': `127.0.0.1:${this.port}`,
      '/etc/traefik/muster.yaml': this.file('muster.yaml'),
    });
    this.write('muster.yaml', routes);
    await this.launch(`${INSTALLED}/traefik/bin/traefik`, ['--configfile', this.write('traefik.yaml', settings)]);
  }
}

/// The last replica, with TLS on its shared port. It stays there, so it is the last front of a run.
class Replica {
  constructor({ group, port, flags }) {
    Object.assign(this, { group, port, plainPort: port, flags });
  }

  async start() {
    const member = this.group.members.at(-1);
    await this.group.kill(member);
    const files = this.group.file('tls/issuer/api');
    const tls = ['--shared-tls-cert', `${files}.crt`, '--shared-tls-key', `${files}.key`];
    member.flags = [...this.flags, '--shared-listen', `127.0.0.1:${this.port}`, ...tls];
    await this.group.restart(member);
  }

  stop() {}

  log() {
    return '';
  }
}

export const FRONTS = { nginx: Nginx, traefik: Traefik, 'no proxy': Replica };
