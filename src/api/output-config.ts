/** The part of the configuration that says when the guests' outputs leave, and how they are compared. */
import { bounds } from '../lib/bounds.js';
import { releaseModes } from '../lib/release-mode.js';
import type { ReleaseMode } from '../lib/release-mode.js';
import { integer, invalid, list, object, oneOf, optional, text, withDefault } from './schema.js';

/** Bytes that guests may say differently: `bytes` of them behind each `start`. */
export interface MaskConfig {
  readonly start: string;
  readonly bytes: number;
}

/** When the guests' outputs leave, and how they are compared. */
export interface OutputConfig {
  /**
   * immediate: as the primary's guest says it. compared: when another guest has said the same, or has the state that it tells of.
   * synchronised: when another guest has that state. With the last two any service survives, not only one whose answers follow from
   * its input.
   */
  readonly release: ReleaseMode;
  /** Other rules for what the guest says from these ports, unless `release` is `immediate`. */
  readonly ports: readonly { readonly port: number; readonly release: ReleaseMode }[];
  /** What happens to output while no backup is in sync. Absent: `serve`. */
  readonly whenUnprotected?: 'serve' | 'hold' | undefined;
  /** Bytes of a connection's output that go into one hash. */
  readonly queueBytes: number;
  /** Hashes of a connection between two checks. */
  readonly compareEvery: number;
  /** New output waits no longer than this for a check. */
  readonly checkMs: number;
  /** How long a check waits for a guest that has not come so far. */
  readonly waitMs: number;
  readonly masks: readonly { readonly port: number; readonly mask: readonly MaskConfig[] }[];
  /** What a primary does that is alone against a majority. */
  readonly primaryDiverged: 'heal-backups' | 'transfer-leadership';
}

export const defaultOutput: OutputConfig = {
  release: 'immediate',
  ports: [],
  queueBytes: 4096,
  compareEvery: 16,
  checkMs: 1000,
  waitMs: 2000,
  masks: [],
  primaryDiverged: 'heal-backups',
};

const KiB = 1024;
const second = 1000;
const tcpPort = integer({ min: 1, max: 65535 });

const checkMask = object({
  start: text(/^[\s\S]+$/, 'some text', bounds.outputMaskStartMaxBytes),
  bytes: integer({ min: 1, max: bounds.outputMaskMaxBytes, unit: 'bytes' }),
});

export const outputFields = object({
  release: withDefault(oneOf(releaseModes), defaultOutput.release),
  ports: withDefault(list(object({ port: tcpPort, release: oneOf(releaseModes) }), { min: 0, max: 64 }), []),
  whenUnprotected: optional(oneOf(['serve', 'hold'])),
  queueBytes: withDefault(integer({ min: 64, max: 16 * KiB, unit: 'bytes' }), defaultOutput.queueBytes),
  compareEvery: withDefault(integer({ min: 1, max: 1024, unit: 'hashes' }), defaultOutput.compareEvery),
  checkMs: withDefault(integer({ min: 10, max: 3600 * second, unit: 'ms' }), defaultOutput.checkMs),
  waitMs: withDefault(integer({ min: 10, max: 30 * second, unit: 'ms' }), defaultOutput.waitMs),
  masks: withDefault(
    list(object({ port: tcpPort, mask: list(checkMask, { min: 1, max: bounds.outputMasksMax }) }), {
      min: 0,
      max: 64,
    }),
    [],
  ),
  primaryDiverged: withDefault(oneOf(['heal-backups', 'transfer-leadership']), defaultOutput.primaryDiverged),
});

export function checkOutput(output: OutputConfig): void {
  checkMasks(output);
  if (output.release === 'immediate' && output.ports.length > 0)
    invalid('output.ports', 'needs output.release compared or synchronised', output.ports);
  for (const [i, { port }] of output.ports.entries()) {
    const first = output.ports.findIndex((one) => one.port === port);
    if (first !== i) invalid(`output.ports[${i}].port`, `is the same as in output.ports[${first}]`, port);
  }
}

function checkMasks(output: OutputConfig): void {
  const ports = new Map<number, number>();
  for (const [i, { port, mask }] of output.masks.entries()) {
    const other = ports.get(port);
    if (other !== undefined)
      invalid(`output.masks[${i}].port`, `is the same as in output.masks[${other}]`, port);
    ports.set(port, i);
    for (const [j, { start }] of mask.entries()) {
      if (Buffer.byteLength(start) > bounds.outputMaskStartMaxBytes)
        invalid(
          `output.masks[${i}].mask[${j}].start`,
          `must have at most ${bounds.outputMaskStartMaxBytes} bytes`,
          start,
        );
    }
  }
}
