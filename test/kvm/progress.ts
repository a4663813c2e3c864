/** Names each step on standard error, so that a run that is out of time shows where it was. */
export function step<Result>(name: string, work: () => Promise<Result>): Promise<Result> {
  process.stderr.write(`measure: ${name}, at ${process.uptime().toFixed(1)} s\n`);
  return work();
}
