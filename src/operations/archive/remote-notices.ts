/** The progress and the warnings of a command that serves a repository over ssh, on their way to its client. */
import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { monotonicMs } from '../../lib/time.js';
import type { StepProgress } from '../progress.js';
import type { Context } from './verifier.js';
import { Work } from './work.js';

export const noticeSchema = z.object({
  warning: z.string().optional(),
  progress: z
    .object({ step: z.string(), bytes: z.number().optional(), ofBytes: z.number().optional() })
    .optional(),
});
export type Notice = z.infer<typeof noticeSchema>;

/**
 * On the server. Until `stop` it also sends empty notices: sshd learns that a client has abandoned a broken
 * link only by writing to it. `onStep` is called at each progress, and may throw to abort.
 */
export function remoteContext(
  send: (notice: Notice) => void,
  onStep: () => void,
): { readonly context: Context; readonly stop: () => void } {
  let reportAt = 0;
  const onProgress: StepProgress = (step, bytes, ofBytes) => {
    onStep();
    if (monotonicMs() < reportAt) return;
    reportAt = monotonicMs() + bounds.statusWatchMs;
    send({ progress: { step, bytes, ofBytes } });
  };
  const keepalive = setInterval(() => send({}), bounds.sshAliveMs);
  return {
    context: { work: new Work(onProgress), warn: (warning) => send({ warning }) },
    stop: () => clearInterval(keepalive),
  };
}

/** On the client. */
export function relayNotice({ warning, progress }: Notice, { work, warn }: Context): void {
  if (warning !== undefined) warn(warning);
  if (progress !== undefined) work.onProgress(progress.step, progress.bytes, progress.ofBytes);
}
