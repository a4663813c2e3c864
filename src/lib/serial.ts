/** Runs asynchronous tasks one after the other, such as the writes of one file. */
export class Serial {
  private last: Promise<unknown> = Promise.resolve();

  /** A task that fails does not affect the next. */
  run<Result>(task: () => Result | Promise<Result>): Promise<Result> {
    const result = this.last.then(task);
    this.last = result.catch(() => undefined);
    return result;
  }
}
