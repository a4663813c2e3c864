// The guest's clock against the host's. A reading is known to lie between its request and its reply, so results are
// intervals: a slow host widens them, and cannot move them off the true value.
import { readFileSync, writeFileSync } from 'node:fs';

import { pause, until } from '../qemu/lines.js';
import { composeState, parseState } from '../qemu/state-file.js';
import { refusal } from '../support/refusal.js';
import { hostMs, type Pair } from './pair.js';
import type { ProbeGuest } from './probe-guest.js';

export interface Interval {
  readonly minMs: number;
  readonly maxMs: number;
}

/** Below one second, where KVM ignores a plain write of the TSC. */
export const STEP_MS = 400;

/** Reads clocks as one client would, whichever guest serves it. */
export class Observer {
  backwards = 0;
  private lastMs = 0;

  /** The guest's clock minus the host's. */
  async offset(guest: ProbeGuest, samples = 3): Promise<Interval> {
    let [minMs, maxMs] = [-Infinity, Infinity];
    for (let sample = 0; sample < samples; sample++) {
      const asked = hostMs();
      const readings = (await guest.ask('time')).split(' ').map((ns) => Number(ns) / 1e6);
      const answered = hostMs();
      for (const ms of readings) {
        if (ms < this.lastMs) this.backwards++;
        this.lastMs = ms;
        minMs = Math.max(minMs, ms - answered);
        maxMs = Math.min(maxMs, ms - asked);
      }
    }
    return { minMs, maxMs };
  }

  async gain(guest: ProbeGuest, before: Interval): Promise<Interval> {
    const after = await this.offset(guest);
    return { minMs: after.minMs - before.maxMs, maxMs: after.maxMs - before.minMs };
  }
}

/** What the clock gained on the host's. */
export interface ClockSteps {
  readonly source: string;
  /** Each pause lasts at least STEP_MS. */
  readonly pause: Interval;
  readonly refusedLoad: Interval;
  readonly refusal: string;
  /** Of a backup that is given a lead of STEP_MS. */
  readonly lead: Interval;
  readonly backwards: number;
}

/** Linux registers the TSC some time after it has booted. */
export function selectSource(guest: ProbeGuest, source: string): Promise<void> {
  return until(`the clock source is ${source}`, async () => (await guest.ask(`source ${source}`)) === source);
}

export async function measureSteps(pair: Pair, source: string): Promise<ClockSteps> {
  const { primary, backup } = pair;
  const observer = new Observer();
  await selectSource(primary, source);
  const paused = async (work?: () => Promise<void>): Promise<Interval> => {
    const before = await observer.offset(primary);
    const began = hostMs();
    await primary.qmp.execute('stop');
    const stopMs = hostMs() - began;
    await pause(STEP_MS);
    await work?.();
    await primary.resume();
    return allowing(stopMs, await observer.gain(primary, before));
  };

  const path = primary.statePath;
  let refused = '';
  const plain = await paused();
  const refusedLoad = await paused(async () => {
    const state = parseState(readFileSync(path));
    writeFileSync(path, composeState({ ...state, devices: state.devices.subarray(0, -1) }));
    refused = await refusal(primary.qmp.execute('falcon-load-state', { path }));
  });

  const before = await observer.offset(primary);
  const { stopMs } = await pair.checkpoint({ leadMs: STEP_MS });
  const lead = allowing(stopMs, await observer.gain(backup, before));
  await backup.ask('nap');
  return { source, pause: plain, refusedLoad, refusal: refused, lead, backwards: observer.backwards };
}

/** A clock that is set counts from the request to stop, so it gains up to the time that stopping took. */
export function allowing(stopMs: number, gain: Interval): Interval {
  return { ...gain, minMs: gain.minMs - stopMs };
}

export interface Failover {
  readonly checkpoints: number;
  readonly meanPauseMs: number;
  /** From the primary before the first checkpoint to the backup after the primary's death. */
  readonly gain: Interval;
  readonly backwards: number;
  /** The backup's copy of a counter that the primary set before each checkpoint. */
  readonly counter: number;
}

/** Kills the primary. */
export async function measureFailover(pair: Pair, source: string, checkpoints: number): Promise<Failover> {
  const { primary, backup } = pair;
  const observer = new Observer();
  await selectSource(primary, source);
  const before = await observer.offset(primary);
  let [pausedMs, lastStopMs] = [0, 0];
  for (let count = 1; count <= checkpoints; count++) {
    await primary.ask(`remap ${count}`);
    const { pauseMs, stopMs } = await pair.checkpoint();
    pausedMs += pauseMs;
    lastStopMs = stopMs;
    await observer.offset(primary, 1);
  }
  primary.kill();
  const gain = allowing(lastStopMs, await observer.gain(backup, before));
  await backup.ask('nap');
  const counter = Number(await backup.ask('peek'));
  return { checkpoints, meanPauseMs: pausedMs / checkpoints, gain, backwards: observer.backwards, counter };
}
