/** A guest agent that behaves like QEMU's of 2.5: it refuses ids, serves one request at a time, and may have commands turned off. */
import type { Duplex } from 'node:stream';

export interface AgentTraits {
  readonly blocked?: readonly string[];
  /** Replaces the reply to a command that has run. null: none is sent. */
  readonly garble?: (execute: string, reply: string) => string | null;
}

interface Request {
  readonly execute: string;
  readonly arguments?: { readonly id?: number };
  readonly id?: unknown;
}

const whileFrozen = /^guest-(ping|info|sync|sync-delimited|fsfreeze-status|fsfreeze-thaw)$/;

export class FakeAgent {
  isFrozen = false;
  /** The commands that have run. */
  readonly ran: string[] = [];
  /** It reads nothing more after this command, and replies to it at `resume`. */
  stallsIn: string | null = null;
  private readonly socket: Duplex;
  private readonly traits: AgentTraits;
  private input = '';
  private withheld: string | null = null;

  constructor(socket: Duplex, traits: AgentTraits = {}) {
    this.socket = socket;
    this.traits = traits;
    socket.on('data', (chunk: Buffer) => this.read(chunk.toString('latin1')));
  }

  /** Also takes what the previous primary has left in the channel. */
  read(text: string): void {
    this.input += text;
    while (this.withheld === null) {
      // Half of a request swallows all that follows, until the parser is reset.
      const [taken, line] = /^(\{[^\n]*\})\n|^[^\xff]*\xff\n/.exec(this.input) ?? [];
      if (taken === undefined) return;
      this.input = this.input.slice(taken.length);
      if (line === undefined) this.write(failure('JSON parse error'));
      else this.serve(JSON.parse(line) as Request);
    }
  }

  resume(): void {
    this.write(this.withheld ?? '');
    this.withheld = this.stallsIn = null;
    this.read('');
  }

  count(execute: string): number {
    return this.ran.filter((one) => one === execute).length;
  }

  private serve(request: Request): void {
    const { execute, id } = request;
    if (id !== undefined) return this.write(failure("'id' is unexpected"));
    const results = this.results(request);
    if (!Object.hasOwn(results, execute))
      return this.write(failure(`The command ${execute} has not been found`));
    if (!this.isEnabled(execute)) return this.write(failure(`Command ${execute} has been disabled`));
    this.ran.push(execute);
    if (/freeze-(freeze|thaw)$/.test(execute)) this.isFrozen = execute.endsWith('freeze');
    const plain = `${execute === 'guest-sync-delimited' ? '\xff' : ''}${JSON.stringify({ return: results[execute] })}\n`;
    const reply = this.traits.garble === undefined ? plain : (this.traits.garble(execute, plain) ?? '');
    if (execute === this.stallsIn) this.withheld = reply;
    else this.write(reply);
  }

  private results(request: Request): Record<string, unknown> {
    const listed = ['guest-fsfreeze-freeze', 'guest-fsfreeze-thaw'];
    return {
      'guest-sync': request.arguments?.id,
      'guest-sync-delimited': request.arguments?.id,
      'guest-ping': {},
      'guest-info': { supported_commands: listed.map((name) => ({ name, enabled: this.isEnabled(name) })) },
      'guest-get-time': 7,
      'guest-fstrim': { paths: [] },
      'guest-fsfreeze-freeze': 1,
      'guest-fsfreeze-thaw': Number(this.isFrozen),
      'guest-fsfreeze-status': this.isFrozen ? 'frozen' : 'thawed',
      'guest-network-get-interfaces': [
        { name: 'eth0', 'ip-addresses': [{ 'ip-address': '10.0.0.2', prefix: 24 }] },
      ],
    };
  }

  private isEnabled(execute: string): boolean {
    return this.traits.blocked?.includes(execute) !== true && (!this.isFrozen || whileFrozen.test(execute));
  }

  private write(text: string): void {
    this.socket.write(Buffer.from(text, 'latin1'));
  }
}

export function failure(desc: string): string {
  return `${JSON.stringify({ error: { class: 'GenericError', desc } })}\n`;
}
