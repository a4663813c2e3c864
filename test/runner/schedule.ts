/** Decides which test files run at the same time. A file is named as `e2e/default`. */

/** Some long tests measure, or use fixed names and ports. */
const exclusive = /^long\/(?!simulator\/)/;
/** These keep two cores busy: several guests, or the test bed with two vCPUs. */
const wide = /^(e2e\/(default|active|backups|transparency|demo)|softroce\/verbs)$/;
/** These have no clock but their own. They also run at a low priority, one for each job, while other tests wait. */
const simulated = /^sim\//;
const backgroundNiceness = 13;
/** These are short, and often wait for a timer or a disk. */
const light = /^(unit|scenario)\//;
/**
 * The slowest kinds begin first, so that short files fill the cores at the end. The transcripts run one command at a
 * time, and would get a fraction of a core beside the guests of a wide file.
 */
const order = [wide, /^(kvm|native)\//, /^(e2e|daemon)\//, /^(golden|qemu)\//, /^unit\//, /^/];

function inOrder(names: readonly string[]): string[] {
  const rank = (name: string): number => order.findIndex((kind) => kind.test(name));
  return names.toSorted().sort((a, b) => rank(a) - rank(b));
}

function canStart(name: string, running: readonly string[], jobs: number): boolean {
  if (running.length === 0) return true;
  const together = [...running, name];
  const hasSpareJob =
    jobs > 1 && together.some((one) => light.test(one)) && !together.some((one) => wide.test(one));
  if (together.length > jobs + (hasSpareJob ? 1 : 0) || together.some((one) => exclusive.test(one)))
    return false;
  return together.filter((one) => wide.test(one)).length <= jobs / 2;
}

/** Starts no further file once `signal` is aborted. */
export async function runAll(
  names: readonly string[],
  jobs: number,
  signal: AbortSignal,
  run: (name: string, niceness: number) => Promise<void>,
): Promise<void> {
  const waiting = new Set(inOrder(names));
  const running = new Map<string, Promise<unknown>>();
  const background = new Set<string>();
  while (waiting.size > 0 && !signal.aborted) {
    for (const name of waiting) {
      const others = [...running.keys()].filter((one) => !background.has(one));
      if (!canStart(name, others, jobs)) {
        if (!simulated.test(name) || running.size - others.length >= jobs || jobs === 1) continue;
        background.add(name);
      }
      waiting.delete(name);
      running.set(
        name,
        run(name, background.has(name) ? backgroundNiceness : 0).then(() => running.delete(name)),
      );
    }
    await Promise.race(running.values());
  }
  await Promise.all(running.values());
}
