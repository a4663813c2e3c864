/** The runner's lines on standard output, and below them a bar if standard error is a terminal. */
import { SingleBar } from 'cli-progress';

export class Progress {
  private readonly bar = new SingleBar({
    format: '[{bar}] {value}/{total} files, running {running}',
    barsize: 20,
    clearOnComplete: true,
    // Cut long lines, and leave the terminal's own setting alone.
    linewrap: true,
  });
  private readonly running = new Set<string>();
  private readonly total: number;
  private finished = 0;

  constructor(total: number) {
    this.total = total;
  }

  started(name: string): void {
    this.running.add(name);
    this.print('');
  }

  ended(name: string, report: string): void {
    this.running.delete(name);
    this.finished++;
    this.print(report);
  }

  private print(text: string): void {
    this.bar.stop();
    process.stdout.write(text);
    if (this.running.size > 0)
      this.bar.start(this.total, this.finished, { running: [...this.running].join(' ') });
  }
}
