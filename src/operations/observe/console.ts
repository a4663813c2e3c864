/** The VM's serial port and display as byte streams that follow the primary across failovers and reboots, and screenshots. */
import type { Duplex } from 'node:stream';
import { setTimeout as setTimeoutPromise } from 'node:timers/promises';

import { nodeNamed } from '../../api/directory/cluster.js';
import type { ConsoleConnection } from '../../api/admin/console.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { ByteReader } from '../../lib/byte-reader.js';
import { asFalconError, type ErrorCode, FalconError } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { streamPair } from '../../lib/stream-pair.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { SerialRelay, VncRelay } from './console-relay.js';
import type { Output } from '../output.js';
import { fetchAll, primaryOf, requirePrimary } from '../replicas.js';

export type ConsoleKind = 'serial' | 'vnc';

/** No other primary helps against these. */
const permanent: readonly ErrorCode[] = ['NO_DISPLAY', 'REQUEST_INVALID', 'ADMIN_BUSY'];

interface Attachment extends ConsoleConnection {
  readonly node: string;
  readonly view: number;
}

/**
 * Resolves once the console is attached. `serial` gives the bytes of the serial port; `vnc` is a VNC server without authentication, for one
 * viewer. End or destroy the stream to detach. Input is dropped while no guest is attached, and `output.say` reports each change.
 * Errors: USAGE, DAEMON_UNREACHABLE, GUEST_WRONG_STATE, NO_DISPLAY, ADMIN_BUSY. Later ones destroy the stream.
 */
export async function openConsole(
  place: OpenCluster,
  kind: ConsoleKind,
  output: Pick<Output, 'say'>,
  { viewOnly = false } = {},
): Promise<Duplex> {
  const first = await attachSoon(place, kind);
  const [outer, user] = streamPair();
  user.on('error', () => undefined);
  follow({ place, kind, user, output, viewOnly }, first).then(
    () => user.end(),
    (error: unknown) => outer.destroy(asFalconError(error)),
  );
  return outer;
}

interface Following {
  readonly place: OpenCluster;
  readonly kind: ConsoleKind;
  readonly user: Duplex;
  /** Of a display: its keys and its pointer are dropped. */
  readonly viewOnly: boolean;
  readonly output: Pick<Output, 'say'>;
}

/** Resolves when the user has left. */
async function follow({ place, kind, user, output, viewOnly }: Following, first: Attachment): Promise<void> {
  const relay = kind === 'serial' ? new SerialRelay(user) : new VncRelay(user, viewOnly);
  const left = new AbortController();
  let current: Attachment | null = first;
  const input = relay.readUser().finally(() => {
    left.abort();
    current?.stream.destroy();
  });
  // Awaited below; until then its failure must not count as unhandled.
  input.catch(() => undefined);
  while (current !== null) {
    const { node, stream, bootOp }: Attachment = current;
    output.say(`attached to ${node}`);
    void dropWhenDeposed(place, current);
    await relay.readGuest(stream).finally(() => stream.destroy());
    if (!left.signal.aborted) output.say(`detached from ${node}; waiting for the VM`);
    current = await reattach(place, kind, bootOp, left.signal);
  }
  await input;
}

/** A host that dies silently closes no connection. */
async function dropWhenDeposed(place: OpenCluster, { node, view, stream }: Attachment): Promise<void> {
  while (!stream.destroyed) {
    const primary = primaryOf(await fetchAll(place, node));
    if (primary !== null && primary.view > view) stream.destroy();
    await setTimeoutPromise(bounds.statusWatchMs, undefined, { ref: false });
  }
}

function requireVm({ config }: OpenCluster): void {
  if (config.vm.kind !== 'qemu') throw new FalconError('USAGE', 'this cluster has no VM');
}

function findPrimary(place: OpenCluster): Promise<{ readonly node: string; readonly view: number }> {
  return requirePrimary(place, 'GUEST_WRONG_STATE', 'there is no primary; see falcon status');
}

async function attach(place: OpenCluster, kind: ConsoleKind, seenBootOp?: number): Promise<Attachment> {
  const { node, view } = await findPrimary(place);
  return { ...(await place.host(node).console({ method: kind, params: { seenBootOp } })), node, view };
}

/** Outlasts a failover or a reboot. */
async function attachSoon(place: OpenCluster, kind: ConsoleKind): Promise<Attachment> {
  requireVm(place);
  for (const end = monotonicMs() + bounds.consoleAttachMs; ; await sleep(boundsOf(place).pollMs)) {
    try {
      return await attach(place, kind);
    } catch (error) {
      const { code } = asFalconError(error);
      if ((code !== 'GUEST_WRONG_STATE' && code !== 'NOT_PRIMARY') || monotonicMs() >= end) throw error;
    }
  }
}

/** null: the user has left. */
async function reattach(
  place: OpenCluster,
  kind: ConsoleKind,
  seenBootOp: number,
  left: AbortSignal,
): Promise<Attachment | null> {
  const hasLeft = (): boolean => left.aborted;
  for (
    let waitMs: number = boundsOf(place).pollMs;
    !hasLeft();
    waitMs = Math.min(1.25 * waitMs, bounds.statusWatchMs)
  ) {
    try {
      const next = await attach(place, kind, seenBootOp);
      if (!hasLeft()) return next;
      next.stream.destroy();
    } catch (error) {
      if (permanent.includes(asFalconError(error).code)) throw error;
      await sleep(waitMs);
    }
  }
  return null;
}

/**
 * The display of the primary's guest as a PNG image. `node`: that of another replica, such as one with a frozen guest.
 * Errors: USAGE, DAEMON_UNREACHABLE, GUEST_WRONG_STATE, NO_DISPLAY, CONSOLE_CLOSED.
 */
export async function takeScreenshot(place: OpenCluster, node: string | null = null): Promise<Buffer> {
  requireVm(place);
  const name = node === null ? (await findPrimary(place)).node : nodeNamed(place.config, node).name;
  const { stream, bytes = 0 } = await place.host(name).console({ method: 'screenshot', params: {} });
  using _timer = setTimeout(() => stream.destroy(), boundsOf(place).adminTransferMs);
  using _ = onExit(() => stream.destroy());
  return await new ByteReader(stream).read(bytes);
}
