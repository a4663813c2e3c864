/** Carries out the steps of a verification (src/transfer/verify.ts), which are the same on both sides. */
import { tenths } from '../../lib/units.js';
import { compareDeviceStates } from '../../transfer/device-state.js';
import type { EffectOf, VerifyFindings, VerifyRecord, VerifyStep } from '../../transfer/types.js';
import type { VerifyReport } from '../../wire/verify-report.js';
import type { SessionContext, SessionPorts } from './session-context.js';

/** The outcome of a verification: its record, a refusal, or null if this replica is no longer the source. */
export type VerifyOutcome = VerifyRecord | { readonly refused: string } | null;

const nsPerMs = 1e6;

type VerifyPorts = Pick<SessionPorts, 'plane' | 'queue' | 'log'>;

export class VerifySteps {
  /** The verifications of which this replica was the source, newest last. */
  readonly records: VerifyRecord[] = [];
  /** Resolves the caller of the one verification that is queued or running. */
  waiting: ((outcome: VerifyOutcome) => void) | null = null;
  private readonly driver: SessionContext;
  private readonly ports: VerifyPorts;

  constructor(driver: SessionContext, ports: VerifyPorts) {
    this.driver = driver;
    this.ports = ports;
  }

  carryOut(effect: EffectOf<VerifyStep>): void {
    const { driver } = this;
    const { plane, queue } = this.ports;
    const { state } = driver.options.files;
    const { session } = effect;
    switch (effect.type) {
      case 'open':
        return driver.open(effect, { verify: true });
      case 'collect':
        return driver.withGuest(session, async (guest) => ({
          type: 'collected',
          pages: await queue.collect(guest, session),
        }));
      case 'look':
        return plane.transferLook(session);
      case 'pause':
        return driver.withGuest(session, (guest) => guest.pause().then(() => ({ type: 'paused' })));
      case 'save':
        return driver.withGuest(session, (guest) => guest.saveState(state).then(() => ({ type: 'saved' })));
      case 'take':
        return plane.transferTake(session, state);
      case 'resume':
        return driver.withGuest(session, async (guest) => {
          await queue.resume(guest);
          // The data plane's remaining events follow the release, and must not overtake this answer.
          plane.transferRelease(session);
          driver.turns.end(session);
          return { type: 'resumed' };
        });
      case 'refuse':
        return this.settle({ refused: effect.why });
      case 'record':
        return this.onFinished(effect.record);
    }
  }

  settle(outcome: VerifyOutcome): void {
    const { waiting } = this;
    this.waiting = null;
    waiting?.(outcome);
  }

  private onFinished(record: VerifyRecord): void {
    this.records.push(record);
    if (this.records.length > this.driver.options.recordsMax) this.records.shift();
    const { peer, view, op, findings } = record;
    const [ms, pause] = [tenths(record.durationMs), tenths(record.pauseMs)];
    if (findings === null) this.ports.log('warn', `VERIFY_ABANDONED: ${record.why}`, { peer, op, ms, pause });
    else {
      const { pages, differing, flows, flowsDiffering, devices } = findings;
      const fields = { pages, differing, flows, flowsDiffering, devices: devices.differing.length };
      this.ports.log('info', 'verification completed', { peer, view, op, ...fields, ms, pause });
    }
    this.settle(record);
  }
}

export function findingsOf({ devices, targetStoodNs, ...report }: VerifyReport): VerifyFindings {
  return {
    ...report,
    devices: compareDeviceStates(devices.source, devices.target),
    targetPauseMs: targetStoodNs / nsPerMs,
  };
}
