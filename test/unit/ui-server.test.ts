/** The HTTP server of `falcon ui` over a fake backend: its guards, its errors, and its OpenAPI description. */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type IncomingHttpHeaders, type IncomingMessage, type OutgoingHttpHeaders, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { format, resolveConfig } from 'prettier';
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { FalconError } from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { routes } from '../../src/ui/routes.js';
import { startUiServer, type UiServer } from '../../src/ui/server.js';
import { codeOfAnswer } from '../support/error-code.js';
import { callApi, FakeVm, serveFakes } from '../support/ui.js';

interface Ask {
  readonly method?: string;
  /** On top of a valid token and Content-Type. undefined leaves a header out. */
  readonly headers?: OutgoingHttpHeaders;
  readonly body?: string;
}

interface Reply {
  /** The status, and the code of an error. */
  readonly outcome: string;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

/** Unlike fetch, this sends paths and the Host header as they are given. */
async function ask(
  server: UiServer,
  path: string,
  { method = 'GET', headers, body }: Ask = {},
): Promise<Reply> {
  const all = { authorization: `Bearer ${server.token}`, 'content-type': 'application/json', ...headers };
  const given = Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
  const sent = request(server.origin, { path, method, headers: given }).end(body);
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  const received = await text(response);
  const code = /^\{"error":\{"code":"(\w+)"/.exec(received)?.[1];
  return { outcome: `${response.statusCode} ${code ?? 'OK'}`, headers: response.headers, body: received };
}

const pathOf = (path: string): string => `/api/v1${path.replace('{vm}', 'db')}`;
const transferPath = '/api/v1/vms/db/transfer-leader';

t.test('every route needs the token', async (t) => {
  const vm = new FakeVm('db');
  const server = await serveFakes(t, [vm], true);
  const other = await serveFakes(t, [], true);
  t.match(server.origin, /^http:\/\/127\.0\.0\.1:\d+$/);
  const wrong = [undefined, 'Bearer', `Bearer ${other.token}`, `Bearer ${server.token}x`, server.token];
  for (const { method, path } of [...routes, { method: 'GET', path: '/openapi.json' }]) {
    for (const authorization of wrong) {
      const headers = { authorization, cookie: `token=${server.token}` };
      const reply = await ask(server, `${pathOf(path)}?token=${server.token}`, { method, headers });
      t.same([reply.outcome, reply.headers['www-authenticate']], ['401 TOKEN_WRONG', 'Bearer'], path);
    }
  }
  t.same(vm.transfers, []);
});

t.test('other origins and Host headers are refused, even with the token', async (t) => {
  const server = await serveFakes(t, [new FakeVm('db')], true);
  const refused: OutgoingHttpHeaders[] = [
    { host: 'example.invalid' },
    { host: 'localhost.example.invalid' },
    { host: '127.0.0.1.example.invalid:80' },
    { host: 'example.invalid', origin: 'http://example.invalid' },
    { origin: 'http://example.invalid' },
    { origin: 'http://127.0.0.1:1' },
    { origin: 'null' },
  ];
  for (const headers of refused) {
    for (const path of ['/', '/api/v1/vms'])
      t.equal((await ask(server, path, { headers })).outcome, '403 ORIGIN_REFUSED', JSON.stringify(headers));
  }
  for (const site of ['cross-site', 'same-site']) {
    const reply = await ask(server, '/api/v1/vms', { headers: { 'sec-fetch-site': site } });
    t.equal(reply.outcome, '403 ORIGIN_REFUSED', site);
  }
  const preflight = await ask(server, transferPath, { method: 'OPTIONS', headers: { origin: 'null' } });
  t.notMatch(Object.keys(preflight.headers).join(), /access-control/);
  const tunnel = { host: 'localhost:9000', origin: 'http://localhost:9000', 'sec-fetch-site': 'same-origin' };
  t.equal((await ask(server, '/api/v1/vms', { headers: tunnel })).outcome, '200 OK', 'through an SSH tunnel');
});

t.test('a read-only server refuses every POST, and answers every GET as described', async (t) => {
  const vm = new FakeVm('db');
  const server = await serveFakes(t, [vm], false);
  for (const { method, path, result } of routes) {
    const reply = await ask(server, pathOf(path), method === 'POST' ? { method, body: '{}' } : {});
    t.equal(reply.outcome, method === 'POST' ? '403 READ_ONLY' : '200 OK', `${method} ${path}`);
    if (method === 'GET') t.strictSame(result.parse(JSON.parse(reply.body)), JSON.parse(reply.body));
  }
  t.equal((await ask(server, transferPath)).outcome, '404 RESOURCE_UNKNOWN', 'a write is no GET');
  t.same(vm.transfers, []);
});

t.test('bad requests get a coded error and change nothing', async (t) => {
  const vm = new FakeVm('db');
  const server = await serveFakes(t, [vm], true);
  const post = (body: string, headers = {}): Promise<Reply> =>
    ask(server, transferPath, { method: 'POST', body, headers });
  for (const body of ['', '{', '[]', 'null', '{"to":2}', '{"to":""}', '{"node":"h2"}'])
    t.equal((await post(body)).outcome, '400 REQUEST_INVALID', body);
  t.match((await post('{"to":2}')).body, 'to: must be text');
  t.equal((await post('{}', { 'content-type': 'text/plain' })).outcome, '400 REQUEST_INVALID');
  t.equal((await post(`{}${' '.repeat(bounds.uiBodyMaxBytes)}`)).outcome, '413 REQUEST_TOO_LARGE');
  t.equal((await ask(server, '/api/v1/vms?all=1')).outcome, '400 REQUEST_INVALID');
  for (const path of [
    '/api/v1/vms/web',
    '/api/v1/vms/%zz',
    '/api/v2/vms',
    '/../package.json',
    '/main.js.map',
  ])
    t.equal((await ask(server, path)).outcome, '404 RESOURCE_UNKNOWN', path);
  t.same(vm.transfers, []);
  t.equal((await post('{"to":"h2"}')).body, '{"from":"h1","transferred":true}\n');
  t.equal((await post('{}')).outcome, '200 OK');
  t.same(vm.transfers, ['h2', null]);
});

t.test("an operation's error keeps its code", async (t) => {
  const vm = new FakeVm('db');
  const server = await serveFakes(t, [vm], true);
  const failures = {
    '400 USAGE': new FalconError('USAGE'),
    '409 TRANSFER_REFUSED': new FalconError('TRANSFER_REFUSED'),
    '502 HOST_UNREACHABLE': new FalconError('HOST_UNREACHABLE'),
    '504 TRANSFER_ABANDONED': new FalconError('TRANSFER_ABANDONED'),
    '500 INTERNAL': new TypeError('unexpected'),
  };
  for (const [outcome, failure] of Object.entries(failures)) {
    vm.failure = failure;
    t.equal((await ask(server, transferPath, { method: 'POST', body: '{}' })).outcome, outcome);
  }
});

t.test('the page needs no token, holds none, and has a strict policy', async (t) => {
  const server = await serveFakes(t, [], false);
  const open = (path: string): Promise<Reply> => ask(server, path, { headers: { authorization: undefined } });
  const first = await open('/');
  const policy = String(first.headers['content-security-policy']);
  t.match(policy, /^default-src 'none'; script-src 'self';.* frame-ancestors 'none';/);
  t.notMatch(policy, /unsafe|\*|http/);
  t.notMatch(first.body, server.token);
  const named = [...first.body.matchAll(/(?:href|src)="([^#]*?)"/g)].map(([, path = '']) => `/${path}`);
  for (const path of [...named, '/xterm.js']) t.equal((await open(path)).outcome, '200 OK', path);
  t.match((await open('/api/v1/vms')).headers, {
    'x-content-type-options': 'nosniff',
    'cache-control': 'no-store',
  });
});

t.test('a port that is in use', async (t) => {
  const { origin } = await serveFakes(t, [], false);
  const second = startUiServer(
    { writable: false, isoDirectories: [], vms: () => new Map() },
    Number(new URL(origin).port),
  );
  t.equal(await codeOfAnswer(second), 'PORT_UNAVAILABLE');
});

t.test('docs/reference/openapi.json is what the server describes (UPDATE=1 rewrites it)', async (t) => {
  const path = join(repositoryRoot, 'docs/reference/openapi.json');
  const { body } = await callApi(await serveFakes(t, [], false), '/openapi.json');
  if (process.env['UPDATE'] === '1')
    writeFileSync(
      path,
      await format(JSON.stringify(body), { ...(await resolveConfig(path)), filepath: path }),
    );
  t.strictSame(JSON.parse(readFileSync(path, 'utf8')), body);
});
