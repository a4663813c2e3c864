/** The Redfish driver against services on loopback that redirect, page, stall, refuse and break connections. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import t, { type Test } from 'tap';

import { type PowerOrder, type PowerOutcome, switchPower } from '../../src/manager/power.js';
import { RedfishPower } from '../../src/manager/redfish.js';

// They spend their time waiting.
t.jobs = 8;
t.setTimeout(180_000);

const certify = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bmc -keyout -';
const pem = execFileSync('openssl', certify.split(' '), { stdio: 'pipe' });
const [root, systems, system, target] = ['/redfish/v1', '/Systems', '/Systems/1/', '/Reset'];

type Respond = (response: ServerResponse) => void;
const json =
  (body: object): Respond =>
  (response) =>
    response.end(JSON.stringify(body));
const status =
  (code: number, headers = {}): Respond =>
  (response) =>
    response.writeHead(code, headers).end();
const cut: Respond = (response) =>
  response.writeHead(200, { 'Content-Length': 500 }).write('{"PowerState":"Off"}', () => response.destroy());
const drop: Respond = (response) => response.destroy();
const offering = (...types: string[]): object => ({ 'ResetType@Redfish.AllowableValues': types });

class Service {
  host = '';
  query = '';
  action = {};
  power = 'On';
  requests = 0;
  /** The reset types that were POSTed, accepted or not. */
  readonly posted: string[] = [];
  /** By path: responses that come before the regular ones. */
  readonly first: Record<string, Respond[]> = {};

  static async start(t: Test, address = '127.0.0.1', port = 0): Promise<Service> {
    const service = new Service();
    const server = createServer({ key: pem, cert: pem }, (request, response) => {
      void text(request).then((body) => service.respond(request.url ?? '', body)(response));
    });
    await once(server.listen(port, address), 'listening');
    t.teardown(() => server.close().closeAllConnections());
    service.host = `${address.includes(':') ? `[${address}]` : address}:${(server.address() as AddressInfo).port}`;
    return service;
  }

  order(kind: PowerOrder['kind'], more: Partial<PowerOrder> = {}): Promise<PowerOutcome> {
    const control = new RedfishPower(
      new URL(`redfish://admin@${this.host}?insecure=true${this.query}`),
      'word',
    );
    return switchPower(
      control,
      { kind, inherited: false, timeoutMs: 120_000, ...more },
      new AbortController().signal,
    );
  }

  private respond(path: string, body: string): Respond {
    this.requests++;
    if (body !== '') this.posted.push((JSON.parse(body) as { ResetType: string }).ResetType);
    const scripted = this.first[path]?.shift();
    if (scripted !== undefined) return scripted;
    if (path.startsWith(root)) return json({ Systems: { '@odata.id': systems } });
    if (path === systems) return json({ Members: [{ '@odata.id': system }] });
    if (path === system)
      return json({
        PowerState: this.power,
        Actions: { '#ComputerSystem.Reset': { target, ...this.action } },
      });
    if (body === '') return status(404);
    this.power = this.posted.at(-1) === 'ForceOff' ? 'Off' : 'On';
    return status(204);
  }
}

t.test('a truncated response is retried, and is no evidence that the host is off', async (t) => {
  const bmc = await Service.start(t, '::1');
  bmc.first[system] = [cut];
  bmc.first[target] = [status(503)];
  t.same(await bmc.order('off'), { done: true, says: 'off', detail: 'done' });
  t.same(bmc.posted, ['ForceOff', 'ForceOff']);
});

t.test('a body that stalls ends with the timeout', async (t) => {
  const bmc = await Service.start(t);
  bmc.first[system] = [(response) => response.write('{')];
  t.match(await bmc.order('off', { timeoutMs: 1000 }), { done: false, says: 'unknown' });
});

t.test('PoweringOff is not off', async (t) => {
  const bmc = await Service.start(t);
  bmc.power = 'PoweringOff';
  bmc.first[target] = [status(204)];
  t.match(await bmc.order('off', { timeoutMs: 1000 }), { done: false, says: 'unknown' });
});

t.test('redirects are followed, but not for ever', async (t) => {
  const bmc = await Service.start(t);
  bmc.first[root] = [status(308, { Location: `https://${bmc.host}${root}/` })];
  bmc.first[target] = [status(307, { Location: `${target}/` })];
  t.match(await bmc.order('off'), { says: 'off' });
  bmc.first[root] = Array<Respond>(20).fill(status(302, { Location: root }));
  t.match(await bmc.order('off'), { done: false, detail: /too many redirects/ });
});

t.test('credentials never reach another origin', async (t) => {
  const bmc = await Service.start(t);
  const others = [
    await Service.start(t),
    await Service.start(t, '127.0.0.2', Number(bmc.host.split(':')[1])),
  ];
  const refused = { done: false, detail: /credentials go only to/ };
  for (const link of [...others.map(({ host }) => `//${host}/`), `http://${bmc.host}/`]) {
    bmc.first[root] = [status(302, { Location: link })];
    t.match(await bmc.order('off'), refused, 'redirect');
    bmc.first[systems] = [json({ 'Members@odata.nextLink': link })];
    t.match(await bmc.order('off'), refused, 'next page');
    bmc.action = { target: link };
    t.match(await bmc.order('off'), refused, 'action');
  }
  t.same(
    others.map(({ requests }) => requests),
    [0, 0],
  );
});

t.test('of several systems on several pages, only a named one is switched', async (t) => {
  const bmc = await Service.start(t);
  const page = json({ Members: [{ '@odata.id': '/Systems/11' }], 'Members@odata.nextLink': systems });
  for (const listing of [page, json({ Members: [{ '@odata.id': system }], 'Members@odata.count': 2 })]) {
    bmc.first[systems] = [listing];
    t.match(await bmc.order('off'), { done: false, detail: /has 2 systems/ });
  }
  bmc.first[systems] = [page];
  bmc.query = '&system=1';
  t.match(await bmc.order('off'), { says: 'off', detail: 'done' });
});

const done = { done: true, detail: 'done' };
const twice = ['ForceRestart', 'ForceRestart'];
const resets: Record<string, readonly [setUp: Partial<Service>, posted: string[], outcome: object]> = {
  'no ForceRestart': [{ action: offering('GracefulRestart', 'PowerCycle') }, ['PowerCycle'], done],
  'no restart at all': [{ action: offering('On', 'ForceOff') }, ['ForceOff', 'On'], done],
  'nothing forced': [{ action: offering('Nmi') }, [], { done: false, detail: /only: Nmi/ }],
  'types in ActionInfo': [
    {
      action: { '@Redfish.ActionInfo': '/Info' },
      first: { '/Info': [json({ Parameters: [{ Name: 'ResetType', AllowableValues: ['PowerCycle'] }] })] },
    },
    ['PowerCycle'],
    done,
  ],
  'types not listed': [{ first: { [target]: [status(400)] } }, ['ForceRestart', 'PowerCycle'], done],
  'busy once': [{ first: { [target]: [status(503, { 'Retry-After': 1 })] } }, twice, done],
  'a task that fails': [
    {
      first: {
        [target]: [status(202, { Location: '/Task' })],
        '/Task': [status(202), json({ TaskState: 'Exception' })],
      },
    },
    twice,
    done,
  ],
  'accepted, with a truncated body': [{ first: { [target]: [cut] } }, ['ForceRestart'], done],
  'never confirmed': [
    { first: { [target]: [drop, drop, drop] } },
    twice,
    { done: true, detail: /not confirmed/ },
  ],
  'no privilege': [{ first: { [target]: [status(403)] } }, ['ForceRestart'], { done: false, says: 'on' }],
  'the host is off': [{ power: 'Off' }, [], { done: false, says: 'off' }],
};

for (const [name, [setUp, posted, outcome]] of Object.entries(resets))
  t.test(`reset: ${name}`, async (t) => {
    const bmc = Object.assign(await Service.start(t), setUp);
    t.match(await bmc.order('reset'), outcome);
    t.same(bmc.posted, posted);
  });

for (const kind of ['reset', 'off'] as const)
  t.test(`${kind} is not retried once the host has recovered`, async (t) => {
    const bmc = await Service.start(t);
    bmc.first[target] = [status(503)];
    t.match(await bmc.order(kind, { isStillWanted: () => Promise.resolve(false) }), { done: false });
    t.equal(bmc.posted.length, 1);
  });
