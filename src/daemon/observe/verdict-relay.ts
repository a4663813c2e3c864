/** Fetches the primary's verdict and the guest's usage over the replication link, for a command on a host that cannot reach the primary by ssh. */
import { pack, unpack } from 'msgpackr';
import * as z from 'zod';

import type { NodeId } from '../../consensus/types.js';
import { memberStandings, outages, type Verdict } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import { type GuestUsage, guestUsageSchema } from '../../lib/guest-usage.js';
import { mailTags, memberFaults } from '../../wire/engine-mail.js';

export interface RelayPorts {
  /** null: this replica does not lead. */
  own(): Verdict<string> | null;
  usage(): GuestUsage | null;
  primary(): NodeId | null;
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

/** Without `verdict` it is a question. `knows`: the reasons and outages that the asker can read, which protocol 14 expects. */
const mailSchema = z.object({
  id: z.int(),
  knows: z.array(z.string()).optional(),
  verdict: verdictSchema.nullable().optional(),
  usage: guestUsageSchema.optional(),
});
type Mail = z.infer<typeof mailSchema>;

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
    if (own !== null || primary === null) return Promise.resolve(relayed(own, this.ports.usage()));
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
    if (mail.verdict === undefined) this.send(from, { id: mail.id, ...relayed(ports.own(), ports.usage()) });
    else if (from === ports.primary()) this.waiting.get(mail.id)?.(relayed(mail.verdict, mail.usage ?? null));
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
