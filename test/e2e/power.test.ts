/** Power controls as hosts have them: IPMI by ipmitool and a BMC of its own, Redfish by HTTPS. What they switch off is a process. */
import { type ChildProcess, spawn } from 'node:child_process';
import t, { type Test } from 'tap';

import type { HostRecord } from '../../src/fleet/types.js';
import { commandLine } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import { controlOf } from '../../src/manager/controls.js';
import { type PowerOutcome, switchPower } from '../../src/manager/power.js';
import type { PowerControl } from '../../src/manager/providers.js';
import { seal } from '../../src/manager/seal.js';
import { IpmiBmc, RedfishBmc, type Switched } from '../support/bmc.js';
import { temporaryDirectory } from '../support/directory.js';
import { findProcesses } from '../support/processes.js';

const secret = Buffer.alloc(32, 7);
const password = 'pass-word';
const never = new AbortController().signal;

/** It lives as long as it has power. */
class Machine implements Switched {
  /** Says that it has done what it has not. */
  lies = false;
  private child: ChildProcess | null = null;

  constructor() {
    this.order('on');
  }

  power(): 'on' | 'off' {
    return this.lives ? 'on' : 'off';
  }

  get lives(): boolean {
    return this.child !== null && this.child.exitCode === null && this.child.signalCode === null;
  }

  get pid(): number | undefined {
    return this.child?.pid;
  }

  order(order: 'on' | 'off' | 'reset'): void {
    if (this.lies) return;
    if (order !== 'on') this.child?.kill('SIGKILL');
    if (order !== 'off' && (order === 'reset' || !this.lives)) this.child = spawn('sleep', ['600']);
  }
}

const off = (control: PowerControl, timeoutMs = 60_000): Promise<PowerOutcome> =>
  switchPower(control, { kind: 'off', inherited: false, timeoutMs }, never);

const control = (url: string, word = password): PowerControl =>
  controlOf(secret, { power: url, password: seal(secret, word) } as HostRecord);

/** Orders power off, and aborts after the BMC has reported its state three times. */
function offForThreePolls(bmc: PowerControl): Promise<PowerOutcome> {
  const limit = new AbortController();
  let polls = 0;
  const counted: PowerControl = {
    off: (signal) => bmc.off(signal),
    reset: (signal) => bmc.reset(signal),
    status: async (signal) => {
      const power = await bmc.status(signal);
      if (++polls === 3) limit.abort();
      return power;
    },
  };
  return switchPower(counted, { kind: 'off', inherited: false, timeoutMs: 60_000 }, limit.signal);
}

/** What holds for both. */
async function obeys(t: Test, machine: Machine, url: string): Promise<void> {
  const first = machine.pid;
  const reset = { kind: 'reset', inherited: false, timeoutMs: 60_000 } as const;
  t.match(await switchPower(control(url), reset, never), { done: true });
  t.ok(
    await waitUntil(() => machine.lives && machine.pid !== first, { timeoutMs: 60_000, everyMs: 10 }),
    'it has booted',
  );
  t.match(await off(control(url, 'wrong'), 5000), { done: false, says: 'unknown' }, 'a wrong password');
  t.ok(machine.lives);
  machine.lies = true;
  t.match(await offForThreePolls(control(url)), { done: false, says: 'on' }, 'a control that lies');
  machine.lies = false;
  t.same(await off(control(url)), { done: true, says: 'off', detail: 'done' });
  t.notOk(machine.lives, 'off is off');
  t.match(await off(control(url)), { done: true, detail: 'it was off already' });
  machine.order('on');
  const isOn = async (): Promise<boolean> => (await control(url).status(never)) === 'on';
  t.ok(await waitUntil(isOn, { timeoutMs: 60_000, everyMs: 20 }), 'power that comes back');
}

t.test('IPMI', async (t) => {
  const machine = new Machine();
  const options = { directory: temporaryDirectory(t), address: '127.0.0.1', port: 9623, password };
  const bmc = new IpmiBmc({
    ...options,
    power: () => machine.power(),
    order: (order) => machine.order(order),
  });
  t.teardown(() => {
    bmc.stop();
    machine.order('off');
  });
  const answers = async (): Promise<boolean> =>
    (await control(bmc.url)
      .status(never)
      .catch(() => 'unknown')) === 'on';
  t.ok(await waitUntil(answers, { timeoutMs: 60_000, everyMs: 100 }), 'the control answers');
  await obeys(t, machine, bmc.url);

  const lines = new Set<string>();
  const timer = setInterval(() => {
    for (const pid of findProcesses('ipmitool', () => true)) {
      const words = commandLine(pid) ?? [];
      if (words.includes(String(options.port))) lines.add(words.join(' '));
    }
  }, 1);
  await waitUntil(async () => (await answers()) && lines.size > 0, { timeoutMs: 60_000, everyMs: 1 });
  clearInterval(timer);
  t.match([...lines], [/power status/], 'its command line can be seen');
  t.notOk(
    [...lines].some((line) => line.includes(password)),
    'and tells no password',
  );

  bmc.child.kill('SIGSTOP');
  t.match(await off(control(bmc.url), 500), { done: false, says: 'unknown' }, 'a control that hangs');
  bmc.child.kill('SIGCONT');
  t.ok(await waitUntil(answers, { timeoutMs: 60_000, everyMs: 100 }), 'it goes on');
});

t.test('Redfish', async (t) => {
  const machine = new Machine();
  const options = { directory: temporaryDirectory(t), address: '127.0.0.1', port: 9643, password };
  const bmc = new RedfishBmc({
    ...options,
    power: () => machine.power(),
    order: (order) => machine.order(order),
  });
  await bmc.listen();
  t.teardown(() => {
    bmc.stop();
    machine.order('off');
  });
  await obeys(t, machine, bmc.url);
  bmc.hangs = true;
  t.match(await off(control(bmc.url), 500), { done: false, says: 'unknown' }, 'a control that hangs');
  bmc.hangs = false;
  const strict = control(bmc.url.replace('?insecure=true', ''));
  await t.rejects(strict.status(never), /self.signed/, 'a certificate that nobody has signed');
});

t.test('passwords and URLs', (t) => {
  t.throws(() => control('ipmi://admin:secret@h1'), { code: 'REQUEST_INVALID' });
  t.throws(() => control('http://h1'), { code: 'REQUEST_INVALID' });
  t.throws(() => control('http://admin:secret@h1'), { message: /^((?!secret).)*$/ });
  const sealed = seal(secret, password);
  t.notMatch(Buffer.from(sealed, 'base64').toString('latin1'), password);
  t.throws(() => controlOf(Buffer.alloc(32), { power: 'ipmi://a@h1', password: sealed } as HostRecord), {
    code: 'SECRET_WRONG',
  });
  t.end();
});
