/** Faults that earlier releases had. Each is planted in the real code, and the checker must report its harm. */
import { DiskSession } from '../../../src/hosts/disk-session.js';
import { LocalHost } from '../../../src/hosts/local-host.js';
import { LockFile } from '../../../src/hosts/lock-file.js';
import { SessionLock } from '../../../src/hosts/session-lock.js';
import { HostSession } from '../../../src/hosts/session.js';
import { ordered } from '../../../src/hosts/stop-condition.js';
import { VmLock } from '../../../src/hosts/vm-lock.js';
import { bounds } from '../../../src/lib/bounds.js';
import { monotonicMs } from '../../../src/lib/time.js';
import type { Overlap } from './driver.js';

type Method = (this: never, ...args: never[]) => unknown;
/** Returns how to remove it. */
type Patch = () => () => void;

export interface Plant {
  readonly patches: readonly Patch[];
  /** The drill that shows it, by its title, and what is fixed of its overlaps. */
  readonly drill: string;
  readonly overlap: Partial<Omit<Overlap, 'other'>> & { readonly other?: string };
  readonly harm: RegExp;
}

function patch<Target extends object>(
  target: Target,
  name: keyof Target,
  replacement: (self: Target, args: unknown[], real: (...args: unknown[]) => unknown) => unknown,
): Patch {
  return () => {
    const real = target[name] as Method;
    const patched = function (this: Target, ...args: unknown[]): unknown {
      return replacement(this, args, (...given) => Reflect.apply(real, this, given));
    };
    Object.assign(target, { [name]: patched });
    return () => void Object.assign(target, { [name]: real });
  };
}

const noExclusion = patch(LockFile.prototype, 'take', () => ({ release: () => undefined }));
const noFencing = [
  patch(SessionLock.prototype, 'require', () => ({ steps: new Set() })),
  patch(VmLock.prototype, 'admit', () => Promise.resolve('any')),
];
const unguardedStop = patch(LocalHost.prototype, 'stop', (_self, [, options], real) =>
  real(ordered, options),
);
const unguardedRestart = patch(LocalHost.prototype, 'restart', (_self, _args, real) => real(ordered));
const unguardedSwitch = patch(LocalHost.prototype, 'switchDisks', (_self, [to], real) =>
  real(to, monotonicMs()),
);
const stalePaths = patch(DiskSession.prototype, 'open', (self, _args, real) => {
  const { host } = self as unknown as { host: LocalHost };
  Object.assign(self, { find: () => host });
  return real();
});
const defaultCut = patch(HostSession.prototype, 'request', (_self, [method, params, ...rest], real) => {
  const asked = params as { method?: string; params?: object };
  return real(
    method,
    asked.method === 'power'
      ? { ...asked, params: { ...asked.params, graceMs: bounds.guestShutdownMs / 2 } }
      : params,
    ...rest,
  );
});

const move = 'disk move --storage SSD';

export const plants: Readonly<Record<string, Plant>> = {
  'a second command is let in': {
    ...{ patches: [noExclusion], drill: move, overlap: { fault: 'brief', intruder: 'same', delayMs: 3000 } },
    harm: /overlapped/,
  },
  'a command continues after it has lost its lock': {
    ...{ patches: noFencing, drill: move, overlap: { fault: 'unlock', intruder: 'same', delayMs: 3000 } },
    harm: /overlapped/,
  },
  'a move that has stalled ends the guest of a second one': {
    patches: [noExclusion, ...noFencing, unguardedStop, unguardedSwitch],
    ...{ drill: move, overlap: { fault: 'brief', intruder: 'same', isSent: false, delayMs: 1600 } },
    harm: /memory was lost by a stop/,
  },
  'a stop rests on a verdict from before a failover': {
    ...{
      patches: [unguardedStop],
      drill: 'down --node h2',
      overlap: { fault: 'brief', intruder: 'failover', isSent: false },
    },
    harm: /memory was lost by a stop/,
  },
  'a restart rests on a verdict from before a failover': {
    patches: [unguardedRestart],
    ...{ drill: 'restart', overlap: { fault: 'brief', intruder: 'failover', isSent: false, delayMs: 250 } },
    harm: /memory was lost by a restart/,
  },
  'a revert examines the disks from before a move': {
    patches: [noExclusion, stalePaths],
    ...{
      drill: 'revert good --yes',
      overlap: { fault: 'brief', intruder: 'other', other: move, delayMs: 12_000 },
    },
    harm: /leads nowhere/,
  },
  'the power of a slow guest is cut by default': {
    ...{ patches: [defaultCut], drill: 'down', overlap: { fault: 'brief', intruder: 'storage' } },
    harm: /memory was lost by cut/,
  },
};
