/** Runs real command lines against a site, each as an actor of its own, and remembers what they have printed. */
import { runCommandLine } from '../../../src/cli/dispatch.js';
import { asFalconError, formatError } from '../../../src/lib/errors.js';
import { monotonicMs } from '../../../src/lib/time.js';
import { Actor } from './clock.js';
import { wordsOf, type Announcement, type Drill } from './drills.js';
import type { Site } from './site.js';

export interface Outcome {
  readonly exit: number;
  readonly code: string | null;
  readonly lines: readonly string[];
}

export interface Running {
  readonly actor: Actor;
  readonly ended: Promise<Outcome>;
}

export class Operator {
  readonly trace: string[] = [];
  readonly announced = new Set<Announcement>();
  readonly outcomes: Outcome[] = [];
  /** Called for each line, at the moment at which it is printed. */
  onLine: (line: string) => void = () => undefined;
  private readonly site: Site;
  private readonly iso: string;
  private commands = 0;

  constructor(site: Site, iso: string) {
    this.site = site;
    this.iso = iso;
  }

  note(text: string): void {
    this.trace.push(`${(monotonicMs() / 1000).toFixed(1)} ${text.replaceAll(this.site.root, '')}`);
  }

  begin(drill: Drill, actor = new Actor()): Running {
    for (const announcement of drill.announces ?? []) this.announced.add(announcement);
    return this.type(wordsOf(drill, this.site, this.iso), actor);
  }

  type(words: readonly string[], actor = new Actor()): Running {
    const [label, lines] = [`[${++this.commands}]`, [] as string[]];
    const print = (line: string): void => {
      lines.push(line);
      this.note(`${label} ${line}`);
      this.onLine(line);
    };
    this.note(`${label} $ falcon ${words.join(' ')}`);
    const ended = actor
      .run(() => runCommandLine(words, { out: print, say: print }))
      .then(
        (exit): Outcome => ({ exit, code: null, lines }),
        (thrown: unknown): Outcome => {
          const error = asFalconError(thrown);
          print(
            error.code === 'INTERNAL'
              ? `${formatError(error)}\n${(thrown as Error).stack}`
              : formatError(error),
          );
          return { exit: error.exit, code: error.code, lines };
        },
      )
      .then((outcome) => {
        this.site.disconnect(actor);
        this.outcomes.push(outcome);
        return outcome;
      });
    return { actor, ended };
  }
}
