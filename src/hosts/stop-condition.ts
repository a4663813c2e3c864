/** What a command expects of a replica that it stops or restarts. stop-guard.ts checks it on the host. */
import * as z from 'zod';

export const stopConditionSchema = z.object({
  when: z
    .enum(['spare', 'off', 'orphan', 'ordered'])
    .describe(
      '`spare`: the VM does not need the replica. `off`: the VM is powered off. `orphan`: no daemon runs. `ordered`: in any case.',
    ),
  judgedAfter: z
    .number()
    .optional()
    .describe(
      'For a replica that is cut off from the primary: `at` of a `fate` that preceded the judgement.',
    ),
});
export type StopCondition = z.infer<typeof stopConditionSchema>;

export const ordered: StopCondition = { when: 'ordered' };
