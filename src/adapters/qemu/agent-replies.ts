/** Parses what arrives from the guest agent. The guest decides what that is, so nothing here trusts it. */
import { isIP } from 'node:net';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import type { GuestAddress } from '../../lib/guest-usage.js';

const replySchema = z.object({
  return: z.unknown().optional(),
  error: z.object({ desc: z.string() }).optional(),
});

export interface Reply extends z.infer<typeof replySchema> {
  /** As it arrived. Parsing would round its 64-bit integers. */
  readonly text: string;
}

const tooLong: Reply = {
  error: { desc: `the request has run, but its reply is longer than ${bounds.agentReplyMaxBytes} bytes` },
  text: '',
};

export class ReplyReader {
  private unfinished = '';
  private isTooLong = false;

  /** Returns the replies that this chunk completes. One that is too long becomes an error. */
  take(chunk: Buffer): Reply[] {
    // 0xFF precedes the reply to a sync, and ends what is left of an earlier reply.
    const pieces = chunk.toString('latin1').split(/[\n\xff]/);
    const rest = pieces.pop()!;
    const replies = pieces.flatMap((piece) => {
      this.append(piece);
      const reply = this.isTooLong ? tooLong : parseReply(this.unfinished);
      this.unfinished = '';
      this.isTooLong = false;
      return reply ?? [];
    });
    this.append(rest);
    return replies;
  }

  private append(piece: string): void {
    this.unfinished += piece;
    this.isTooLong ||= this.unfinished.length > bounds.agentReplyMaxBytes;
    if (this.isTooLong) this.unfinished = '';
  }
}

function parseReply(line: string): Reply | null {
  if (!line.includes('{')) return null;
  const text = Buffer.from(line.slice(line.indexOf('{')), 'latin1').toString('utf8');
  try {
    const reply = replySchema.parse(JSON.parse(text));
    return reply.return === undefined && reply.error === undefined ? null : { ...reply, text };
  } catch {
    return null;
  }
}

const infoSchema = z.object({
  supported_commands: z.array(z.object({ name: z.string(), enabled: z.boolean() })),
});

/** From the result of `guest-info`; null: it is malformed. */
export function isEnabledIn(result: unknown, command: string): boolean | null {
  const commands = infoSchema.safeParse(result).data?.supported_commands;
  return commands?.some(({ name, enabled }) => name === command && enabled) ?? null;
}

const interfacesSchema = z.array(
  z.object({
    name: z.string(),
    'ip-addresses': z
      .array(z.object({ 'ip-address': z.string(), prefix: z.int().min(0).max(128) }))
      .optional(),
  }),
);

const loopbackOrLinkLocal = /^(127\.|::1$|fe80:)/i;

/** From the result of `guest-network-get-interfaces`; null: it is malformed. */
export function addressesIn(result: unknown): GuestAddress[] | null {
  const { data: interfaces } = interfacesSchema.safeParse(result);
  if (interfaces === undefined) return null;
  const found = new Map<string, GuestAddress>();
  for (const { name, 'ip-addresses': addresses = [] } of interfaces) {
    const shown = name.slice(0, bounds.agentInterfaceMaxChars).replaceAll(/[\p{C}\p{Zl}\p{Zp}]/gu, '?');
    for (const { 'ip-address': scoped, prefix } of addresses) {
      const [address = ''] = scoped.split('%');
      if (isIP(address) === 0 || loopbackOrLinkLocal.test(address)) continue;
      found.set(address, { interface: shown, address, prefix });
    }
  }
  return [...found.values()].slice(0, bounds.agentAddressesMax);
}
