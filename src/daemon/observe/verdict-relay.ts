/** Fetches the primary's verdict over the replication link, for a command on a host that cannot reach the primary by ssh. */
import { pack, unpack } from 'msgpackr';
import { z } from 'zod';

import type { NodeId } from '../../consensus/types.js';
import { memberStandings, outages } from '../../guest/verdict.js';
import type { Verdict } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import { mailTags, memberFaults, relayProtocol } from '../../wire/engine-mail.js';

export interface RelayPorts {
  /** null: this replica does not lead. */
  own(): Verdict<string> | null;
  primary(): NodeId | null;
  speaks(peer: NodeId): number;
  send(peer: NodeId, bytes: Uint8Array): void;
}

const reasonCodes = ['CPU_MISMATCH', 'PEER_LINK_DOWN', 'LOG_LAGGING', ...memberFaults] as const;
const reasonSchema = z.object({ code: z.enum(reasonCodes), detail: z.string() });

const verdictSchema = z.object({
  serving: z.boolean(),
  tolerated: z.int(),
  designed: z.int(),
  membershipChanging: z.literal(true).exactOptional(),
  disksDiffer: z.array(z.string()).readonly().exactOptional(),
  notReady: z.enum(['agent', 'service']).exactOptional(),
  outage: z.enum(outages).nullable(),
  members: z.array(
    z.object({
      node: z.string(),
      standing: z.enum(memberStandings),
      reason: reasonSchema.exactOptional(),
      lagMs: z.int().exactOptional(),
      votes: z.boolean(),
      neededFor: z.enum(['quorum', 'state', 'protection']).nullable(),
    }),
  ),
});

/** Without `verdict` it is a question. `knows`: the reasons and outages that the asker can read. */
const mailSchema = z.object({
  id: z.int(),
  knows: z.array(z.string()).optional(),
  verdict: verdictSchema.nullable().optional(),
});
type Mail = z.infer<typeof mailSchema>;

/** 0.2.0 does not say what it knows, and drops a verdict with one of these. */
const newerWords = [
  'LOG_LAGGING',
  'CHECKPOINT_OVERDUE',
  'CHECKPOINT_UNLOADABLE',
  'blocked',
  'disconnected',
  'ADOPTION_BLOCKED',
  'TPM_LOST',
];

function toldTo({ knows }: Mail, verdict: Verdict<string> | null): Verdict<string> | null {
  if (verdict === null) return null;
  const isKnown = (word: string): boolean => knows?.includes(word) ?? !newerWords.includes(word);
  return {
    ...verdict,
    outage: verdict.outage === null || isKnown(verdict.outage) ? verdict.outage : 'stalled',
    members: verdict.members.map(({ reason, ...member }) =>
      reason !== undefined && isKnown(reason.code) ? { ...member, reason } : member,
    ),
  };
}

export class VerdictRelay {
  private readonly ports: RelayPorts;
  private readonly waiting = new Map<number, (verdict: Verdict<string> | null) => void>();
  private lastId = 0;

  constructor(ports: RelayPorts) {
    this.ports = ports;
  }

  /** null: no primary has answered. Nothing is cached, so an answer is never older than its question. */
  ask(): Promise<Verdict<string> | null> {
    const [own, primary] = [this.ports.own(), this.ports.primary()];
    if (own !== null || primary === null || this.ports.speaks(primary) < relayProtocol)
      return Promise.resolve(own);
    const id = ++this.lastId;
    return new Promise((resolve) => {
      const end = (verdict: Verdict<string> | null): void => {
        clearTimeout(timer);
        this.waiting.delete(id);
        resolve(verdict);
      };
      const timer = setTimeout(end, bounds.verdictRelayMs, null);
      this.waiting.set(id, end);
      this.send(primary, { id, knows: [...reasonCodes, ...outages] });
    });
  }

  onMail(from: NodeId, bytes: Uint8Array): void {
    const mail = decode(bytes);
    if (mail === null) return;
    if (mail.verdict === undefined) this.send(from, { id: mail.id, verdict: toldTo(mail, this.ports.own()) });
    else if (from === this.ports.primary()) this.waiting.get(mail.id)?.(mail.verdict);
  }

  private send(
    peer: NodeId,
    mail: Omit<Mail, 'verdict'> & { readonly verdict?: Verdict<string> | null },
  ): void {
    this.ports.send(peer, Uint8Array.of(mailTags.verdict, ...pack(mail)));
  }
}

function decode(bytes: Uint8Array): Mail | null {
  try {
    return mailSchema.parse(unpack(bytes.subarray(1)));
  } catch {
    return null;
  }
}
