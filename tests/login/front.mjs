// A load balancer for one port of the replicas, which sends each request to the next one that runs.

import http from 'node:http';
import https from 'node:https';

export class Front {
  /// With `tls`, it serves HTTPS. `listener` is `identity` or `login`.
  constructor(port, group, tls, listener = 'identity') {
    this.url = `${tls ? 'https' : 'http'}://127.0.0.1:${port}`;
    this.port = port;
    this.group = group;
    this.listener = listener;
    this.next = 0;
    this.met = new Set();
    /// The replica that gets all requests.
    this.only = null;
    /// Is awaited before a request is sent on, with its method and path, such as `GET /auth`.
    this.before = () => {};
    const handle = (request, response) => this.forward(request, response);
    this.server = tls ? https.createServer(tls, handle) : http.createServer(handle);
  }

  async forward(request, response) {
    const step = `${request.method} ${request.url.split('?')[0]}`;
    await this.before(step, request);
    const running = this.group.members.filter((it) => it.process);
    const member = this.only ?? running[this.next++ % running.length];
    this.met.add(`${member.at} ${step}`);
    const { url: path, method, headers } = request;
    const to = { host: '127.0.0.1', port: member[this.listener], path, method, headers, ca: this.group.authority() };
    const onward = (member.hasTls ? https : http).request(to, (answer) => {
      response.writeHead(answer.statusCode, answer.headers);
      answer.on('error', () => response.destroy()).pipe(response);
    });
    onward.on('error', () => { response.statusCode = 502; response.end(); });
    response.on('close', () => onward.destroy());
    request.pipe(onward);
  }

  start() {
    return new Promise((done) => this.server.listen(this.port, '127.0.0.1', done));
  }
}
