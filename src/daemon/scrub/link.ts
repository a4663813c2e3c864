/** Carries the scrub's questions to the members' readers, and their answers back. */
import type { NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { type Answer, encodeScrubMail, type Question, type ScrubMessage } from './mail.js';
import { Interrupted, type ScrubPorts } from './ports.js';
import { ScrubReader } from './reader.js';

type Of<Type> = Extract<ScrubMessage, { type: Type }>;

export class ScrubLink {
  private readonly ports: ScrubPorts;
  private readonly reader: ScrubReader;
  private ids = 0;
  private asked: { readonly id: number; readonly answers: Map<NodeId, Answer | null> } | null = null;
  private onAnswered: () => void = () => undefined;
  /** The primary's last question. Without `reply`, it is being answered. */
  private served: { readonly id: number; reply?: ScrubMessage } | null = null;

  constructor(ports: ScrubPorts) {
    this.ports = ports;
    this.reader = new ScrubReader(ports);
  }

  /** No two primaries use the same. */
  newId(): number {
    return this.ports.engine.core.status.view * 2 ** 32 + (++this.ids % 2 ** 32);
  }

  send(peer: NodeId, message: ScrubMessage): void {
    this.ports.plane.sendMail(peer, encodeScrubMail(message));
  }

  /** In the order of `members`. `check` throws once the answers are of no use. Errors: Interrupted. */
  async ask(members: readonly NodeId[], question: Question, check: () => void): Promise<Answer[]> {
    const { self, now, sleep } = this.ports;
    const [id, answers] = [this.newId(), new Map<NodeId, Answer | null>()];
    this.asked = { id, answers };
    void this.reader.read(question).then((answer) => this.onAnswer(self, { type: 'answer', id, answer }));
    for (let sentAt = -Infinity; answers.size < members.length;) {
      if (now() - sentAt >= bounds.scrubRepeatMs) {
        sentAt = now();
        for (const peer of members)
          if (peer !== self && !answers.has(peer)) this.send(peer, { type: 'question', id, question });
      }
      const answered = new Promise<void>((resolve) => (this.onAnswered = resolve));
      await Promise.race([answered, sleep(bounds.scrubRepeatMs)]);
      check();
      if (answers.values().some((answer) => answer === null)) throw new Interrupted();
    }
    return members.map((node) => answers.get(node)!);
  }

  /** Ends what this member reads, and lets `ask` call its `check`. */
  interrupt(): void {
    this.reader.cancel();
    this.onAnswered();
  }

  onAnswer(from: NodeId, { id, answer }: Of<'answer'>): void {
    if (this.asked?.id !== id) return;
    this.asked.answers.set(from, answer);
    this.onAnswered();
  }

  async onQuestion(from: NodeId, { id, question }: Of<'question'>): Promise<void> {
    if (this.served?.id === id) return this.served.reply && this.send(from, this.served.reply);
    const served: typeof this.served = (this.served = { id });
    served.reply = { type: 'answer', id, answer: await this.reader.read(question) };
    if (this.served === served) this.send(from, served.reply);
  }
}
