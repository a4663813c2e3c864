/**
 * A verification compares the primary's guest with a backup's at one log position, and changes neither. A
 * `vm-sync` log entry fixes that position.
 *
 *   source: opening -> offering -> syncing (`vm-sync` proposed) -> pausing -> taking -> resuming -> comparing
 *   target: opening -> looking  -> waiting (for the `vm-sync`)  -> pausing -> taking -> resuming -> sending
 *
 * Each side hashes its memory while the guest runs. It then pauses the guest, and hashes the pages that were
 * dirtied meanwhile again (`taking`). Both sides pause after the same entry, and neither waits for the other
 * before it resumes.
 */
import { type MessageOf, noGrant } from '../wire/session-mail.js';
import type { View } from '../wire/viewstamp.js';
import { type Session, SourceSession, TargetSession, whyNoLongerSource } from './session.js';
import type { Answer, TargetFacts, VerifyFindings, VerifyStep } from './types.js';

/**
 * Takes the next step of pausing the guest, hashing its state and resuming it. Source and target take the
 * same steps, from the session's phase `before` to its phase `after`.
 */
function stepPause(
  session: Session<string, VerifyStep>,
  answer: Answer,
  before: string,
  after: string,
): void {
  const { phase } = session;
  if (phase === before && answer.type === 'held') session.pause(answer.op);
  else if (phase === 'pausing' && answer.type === 'paused') session.emit({ type: 'collect' });
  else if (phase === 'pausing' && answer.type === 'collected') session.emit({ type: 'save' });
  else if (phase === 'pausing' && answer.type === 'saved') {
    session.phase = 'taking';
    session.emit({ type: 'take' });
  } else if (phase === 'taking' && answer.type === 'taken') {
    session.phase = 'resuming';
    session.emit({ type: 'resume' });
  } else if (phase === 'resuming' && answer.type === 'resumed') {
    session.phase = after;
    session.resumed();
    session.allow('progressWaitMs');
  }
}

export class VerifySource extends SourceSession<'syncing' | 'taking' | 'resuming' | 'comparing', VerifyStep> {
  readonly kind = 'verify';
  protected offer: MessageOf<'verify'> | null = null;
  private readonly view = this.host.facts.view;
  private hashed = false;
  private findings: VerifyFindings | null = null;

  start(): void {
    this.allowScan();
    this.emit({ type: 'open', key: this.key });
  }

  tick(): void {
    const { canBeSource, view } = this.host.facts;
    if (!canBeSource || view !== this.view) return this.end(whyNoLongerSource);
    const { reachable = false, upToDate = false } = this.target ?? {};
    this.supervise(reachable, upToDate ? null : "the target's guest is no longer consistent");
  }

  protected onAnswer(answer: Answer): void {
    const { phase } = this;
    if (phase === 'opening' && answer.type === 'opened') this.onOpened(answer.inbox);
    else if (phase === 'offering' && answer.type === 'collected') this.emit({ type: 'look' });
    else if (phase === 'offering' && answer.type === 'taken') {
      this.hashed = true;
      if (this.accepted) this.onAccept();
    } else if (phase === 'comparing' && answer.type === 'verified') {
      this.findings = answer.findings;
      this.end(null);
    } else stepPause(this, answer, 'syncing', 'comparing');
  }

  private onOpened(inbox: Uint8Array): void {
    const { id: session, view, key } = this;
    const [machine, ramBytes] = [this.host.setting.machine(this.kind), this.host.setting.ramBytes()];
    this.phase = 'offering';
    this.offer = { type: 'verify', session, view, machine, ramBytes, key, inbox };
    this.allowScan();
    this.sendOffer();
    this.emit({ type: 'collect' });
  }

  /**
   * Proposes the `vm-sync` log entry, at which both guests pause, once both sides have hashed their memory.
   * The target accepts only when it has.
   */
  protected onAccept(): void {
    if (!this.hashed) return;
    this.phase = 'syncing';
    this.allow('progressWaitMs');
    this.emit({ type: 'propose' });
  }

  protected onEnded(why: string | null): void {
    const { view, findings } = this;
    this.emit({ type: 'record', record: { ...this.outcome(why), reason: 'verify', view, findings } });
  }
}

type TargetPhase = 'looking' | 'waiting' | 'taking' | 'resuming' | 'sending';

export class VerifyTarget extends TargetSession<TargetPhase, VerifyStep> {
  readonly kind = 'verify';
  private view: View = 0;

  start({ view, key, inbox }: MessageOf<'verify'>): void {
    this.view = view;
    this.allowScan();
    this.emit({ type: 'open', key, grant: inbox });
  }

  tick({ view, primary, runs }: TargetFacts): void {
    if (primary !== this.peer || view !== this.view) this.end('the source is no longer primary');
    else if (!runs) this.end('the guest here is no longer consistent');
    else if (this.timeout !== null) this.end(this.timeout);
  }

  protected onAnswer(answer: Answer): void {
    const { phase } = this;
    if (phase === 'opening' && answer.type === 'opened') {
      this.phase = 'looking';
      this.allowScan();
      this.emit({ type: 'collect' });
    } else if (phase === 'looking' && answer.type === 'collected') this.emit({ type: 'look' });
    else if (phase === 'looking' && answer.type === 'taken') {
      this.phase = 'waiting';
      // The source may hash for longer than this side did.
      this.allowScan();
      this.accept = { type: 'accept', session: this.id, based: false, inbox: noGrant, ram: noGrant };
      this.answerOffer();
    } else if (phase === 'sending' && answer.type === 'sent') this.end(null);
    else stepPause(this, answer, 'waiting', 'sending');
  }

  protected onEnded(why: string | null): void {
    if (why !== null) this.emit({ type: 'trace', text: `VERIFY_ABANDONED: ${why}` });
  }
}
