// A web application on its own site, which uses Muster through the library openid-client.

import assert from 'node:assert/strict';
import http from 'node:http';
import { text } from 'node:stream/consumers';

import * as jose from 'jose';
import { Issuer, generators } from 'openid-client';

export class Application {
  /// Without a secret, it is a public client.
  constructor(name, address, secret) {
    Object.assign(this, { name, address, secret, id: name.toLowerCase() });
    this.logins = new Map();
    /// The tokens of the last sign-in.
    this.tokens = null;
    /// The sessions of which Muster has reported the end.
    this.ended = new Set();
    this.server = http.createServer((request, response) => this.handle(request, response).catch((error) => {
      response.writeHead(500).end(`${error}`);
    }));
  }

  async start(group, muster) {
    await new Promise((done) => this.server.listen(0, this.address, done));
    this.url = `http://${this.address}:${this.server.address().port}`;
    const { id, name, secret, url } = this;
    await group.admin(['idp', 'create-client', '--config', '-'], JSON.stringify({
      id,
      name,
      secret,
      public: !secret,
      redirectUris: [`${url}/callback`],
      postLogoutRedirectUris: [`${url}/signed-out`],
      backchannelLogoutUri: `${url}/backchannel`,
    }));
    const issuer = await Issuer.discover(`${muster}/.well-known/openid-configuration`);
    const authentication = secret ? { client_secret: secret } : { token_endpoint_auth_method: 'none' };
    this.client = new issuer.Client({ client_id: id, redirect_uris: [`${url}/callback`], ...authentication });
  }

  async handle(request, response) {
    const url = new URL(request.url, this.url);
    const query = Object.fromEntries(url.searchParams);
    const show = (title, more = '') => response.writeHead(200, { 'content-type': 'text/html' }).end(`<h1>${this.name}: ${title}</h1>${more}`);
    switch (url.pathname) {
      case '/': {
        const checks = { state: generators.state(), nonce: generators.nonce(), code_verifier: generators.codeVerifier() };
        this.logins.set(checks.state, checks);
        const location = this.client.authorizationUrl({
          scope: 'openid email profile groups offline_access',
          state: checks.state,
          nonce: checks.nonce,
          code_challenge: generators.codeChallenge(checks.code_verifier),
          code_challenge_method: 'S256',
          ...query,
        });
        return response.writeHead(302, { location }).end();
      }
      case '/callback':
        this.callbackMethod = request.method;
        Object.assign(query, Object.fromEntries(new URLSearchParams(await text(request))));
        if (query.error) return show(query.error);
        this.tokens = await this.client.callback(`${this.url}/callback`, query, this.logins.get(query.state));
        return show('signed in', '<a href="/sign-out">Sign out</a>');
      case '/sign-out': {
        const location = this.client.endSessionUrl({ id_token_hint: this.tokens, post_logout_redirect_uri: `${this.url}/signed-out` });
        return response.writeHead(302, { location }).end();
      }
      case '/signed-out':
        return show('signed out');
      case '/backchannel': {
        const { issuer } = this.client;
        const keys = jose.createLocalJWKSet((await issuer.keystore()).toJWKS());
        const token = new URLSearchParams(await text(request)).get('logout_token');
        const { payload } = await jose.jwtVerify(token, keys, { issuer: issuer.issuer, audience: this.id, typ: 'logout+jwt' });
        assert.ok(payload.events['http://schemas.openid.net/event/backchannel-logout']);
        this.ended.add(payload.sid);
        return response.end();
      }
      default:
        return response.writeHead(404).end();
    }
  }
}
