// Muster as a company runs it: three replicas behind a load balancer with HTTPS, and two applications.

import assert from 'node:assert/strict';
import https from 'node:https';

import { custom } from 'openid-client';

import { Front } from '../front.mjs';
import { Balancer, until } from '../replicas.mjs';
import { Application } from './application.mjs';

/// What each of several connectors needs. All have the same domains and groups.
export const BESIDE_OTHERS = { allowedEmailDomains: ['example.com', 'badwolf.org'], groupPrefix: '' };

export class Site {
  constructor(group, [frontPort, balancerPort]) {
    this.group = group;
    this.front = new Front(frontPort, group, group.tls());
    this.url = this.front.url;
    this.balancer = new Balancer(balancerPort, group);
    this.wiki = new Application('Wiki', '127.0.0.3', 'the secret of the wiki');
    this.notebook = new Application('Notebook', '127.0.0.4');
  }

  async start() {
    const { group } = this;
    https.globalAgent.options.ca = group.authority();
    // A request may have to wait for an election.
    custom.setHttpOptionsDefaults({ timeout: 30_000 });
    await Promise.all([this.front.start(), this.balancer.start(), group.start()]);
    await until('the root token', () => group.admin(['auth', 'whoami']).catch(() => null));
    await group.admin(['config', 'set', 'active-enterprise-context', 'it']);
    await group.admin(['auth', 'activate', '--enterprise', '--issuer', this.url, '--redirect', this.balancer.url, '--trusted-peers', 'muster-cli']);
    const terminal = { id: 'muster-cli', name: 'Command line', public: true, deviceFlow: true };
    await group.admin(['idp', 'create-client', '--config', '-'], JSON.stringify(terminal));
    for (const application of [this.wiki, this.notebook]) await application.start(group, this.url);
  }

  async addConnector({ id, type, config }) {
    const connector = { id, name: id, type, config: type.startsWith('mock') ? config : { ...BESIDE_OTHERS, ...config } };
    await this.group.admin(['idp', 'create-connector', '--config', '-'], JSON.stringify(connector));
  }

  /// Creates the connectors of a server, gives it Muster's SAML metadata, and checks them.
  async connect(server, page) {
    const metadata = {};
    for (const connector of server.connectors) {
      await this.addConnector(connector);
      if (connector.type !== 'saml') continue;
      const answer = await page.request.get(`${this.url}/saml/${connector.id}/metadata`);
      assert.equal(answer.status(), 200);
      metadata[connector.id] = await answer.text();
    }
    await server.register?.(metadata);
    for (const { id } of server.connectors) await this.group.admin(['connector', 'check', id]);
  }

  /// Runs `flow`, and kills the leader when the request `step` arrives, which then meets the election. The flow gets a
  /// replica that survives.
  async withLeaderFailure(step, flow) {
    const { group, front, balancer } = this;
    const leader = await group.leader();
    const survivor = group.members.find((it) => it !== leader);
    balancer.to = survivor.at;
    front.before = async (arrived) => {
      if (arrived !== step) return;
      front.before = () => {};
      await group.kill(leader);
    };
    await flow(survivor);
    assert.equal(leader.process, null, `there was no request ${step}`);
    await group.restart(leader);
  }
}
