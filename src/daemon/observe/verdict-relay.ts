/** Fetches the primary's verdict and the guest's usage over the replication link, for a command on a host that cannot reach the primary by ssh. */
import { pack, unpack } from 'msgpackr';
import { z } from 'zod';

import type { NodeId } from '../../consensus/types.js';
import { memberStandings, outages } from '../../guest/verdict.js';
import type { Verdict } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import { guestUsageSchema } from '../../lib/guest-usage.js';
import type { GuestUsage } from '../../lib/guest-usage.js';
import { mailTags, memberFaults, relayProtocol, usageProtocol } from '../../wire/engine-mail.js';

export interface RelayPorts {
  /** null: this replica does not lead. */
  own(): Verdict<string> | null;
  usage(): GuestUsage | null;
  primary(): NodeId | null;
  speaks(peer: NodeId): number;
  send(peer: NodeId, bytes: Uint8Array): void;
}

export interface Relayed {
  /** null: no primary has answered. */
  readonly verdict: Verdict<string> | null;
  readonly usage?: GuestUsage;
}

const reasonCodes = [
  'CPU_MISMATCH',
  'PEER_LINK_DOWN',
  'LOG_LAGGING',
  'MACHINE_DIFFERS',
  ...memberFaults,
] as const;
const reasonSchema = z.object({ code: z.enum(reasonCodes), detail: z.string() });

const verdictSchema = z.object({
  serving: z.boolean(),
  tolerated: z.int(),
  designed: z.int(),
  membershipChanging: z.literal(true).exactOptional(),
  disksDiffer: z.array(z.string()).readonly().exactOptional(),
  notReady: z.enum(['agent', 'service']).exactOptional(),
  isolation: z.object({ repository: z.string(), replacedBy: z.string().nullable() }).exactOptional(),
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
  usage: guestUsageSchema.optional(),
});
type Mail = z.infer<typeof mailSchema>;

/** 0.2.0 does not announce which codes it knows, and drops a verdict with one of these. */
const newerWords = [
  'LOG_LAGGING',
  'CHECKPOINT_OVERDUE',
  'CHECKPOINT_UNLOADABLE',
  'blocked',
  'disconnected',
  'ADOPTION_BLOCKED',
  'TPM_LOST',
  'MACHINE_DIFFERS',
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
  private readonly waiting = new Map<number, (answer: Relayed) => void>();
  private lastId = 0;

  constructor(ports: RelayPorts) {
    this.ports = ports;
  }

  /** Nothing is cached, so a verdict is never older than its question. */
  ask(): Promise<Relayed> {
    const [own, primary] = [this.ports.own(), this.ports.primary()];
    if (own !== null || primary === null || this.ports.speaks(primary) < relayProtocol)
      return Promise.resolve(relayed(own, this.ports.usage()));
    const id = ++this.lastId;
    return new Promise((resolve) => {
      const end = (answer: Relayed): void => {
        clearTimeout(timer);
        this.waiting.delete(id);
        resolve(answer);
      };
      const timer = setTimeout(end, bounds.verdictRelayMs, { verdict: null });
      this.waiting.set(id, end);
      this.send(primary, { id, knows: [...reasonCodes, ...outages] });
    });
  }

  onMail(from: NodeId, bytes: Uint8Array): void {
    const mail = decode(bytes);
    if (mail === null) return;
    const { ports } = this;
    if (mail.verdict === undefined) {
      const usage = ports.speaks(from) >= usageProtocol ? ports.usage() : null;
      this.send(from, { id: mail.id, ...relayed(toldTo(mail, ports.own()), usage) });
    } else if (from === ports.primary())
      this.waiting.get(mail.id)?.(relayed(mail.verdict, mail.usage ?? null));
  }

  private send(peer: NodeId, mail: Pick<Mail, 'id' | 'knows'> & Partial<Relayed>): void {
    this.ports.send(peer, Uint8Array.of(mailTags.verdict, ...pack(mail)));
  }
}

function relayed(verdict: Relayed['verdict'], usage: GuestUsage | null): Relayed {
  return { verdict, ...(usage && { usage }) };
}

function decode(bytes: Uint8Array): Mail | null {
  try {
    return mailSchema.parse(unpack(bytes.subarray(1)));
  } catch {
    return null;
  }
}
