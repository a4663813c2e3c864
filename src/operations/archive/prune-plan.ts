/**
 * Which expired points are deleted, and which are merged when. Pure.
 *
 * An expired point stays as a backing file until a merge is worth its cost. An hour's points are merged once, into the first of the
 * next hour, and a day's and a week's likewise. The full image is rewritten when the changes to merge into it are as large as itself.
 */
import { bounds } from '../../lib/bounds.js';
import { dayOf, hourOf, weekOf } from './retention.js';

export interface Layer {
  readonly name: string;
  readonly at: number;
  readonly expired: boolean;
  /** The points whose images its own need directly, the nearest first. After a killed merge its disks have different ones. */
  readonly parents: readonly string[];
  /** Of its images. */
  readonly bytes: number;
  /** No fault is known of its own images. */
  readonly intact: boolean;
  /** Its chain holds all of its disks, so others may be merged into it. */
  readonly complete: boolean;
}

/** A point, then expired points that it builds on, the nearest first. A merge leaves only the first. */
export type Run<L extends Layer> = readonly L[];

/** The expired points that no listed one needs. */
export function unneeded<L extends Layer>(layers: readonly L[]): L[] {
  const byName = new Map(layers.map((layer) => [layer.name, layer]));
  const needed = new Set(layers.filter(({ expired }) => !expired).map(({ name }) => name));
  for (const name of needed) for (const parent of byName.get(name)?.parents ?? []) needed.add(parent);
  return layers.filter(({ name }) => !needed.has(name));
}

/** For each listed point, the expired ones that others need only by way of it. */
export function runsOf<L extends Layer>(layers: readonly L[]): Run<L>[] {
  const byName = new Map(layers.map((layer) => [layer.name, layer]));
  const children = new Map(layers.map(({ name }) => [name, [] as L[]]));
  for (const layer of layers) for (const parent of layer.parents) children.get(parent)?.push(layer);
  const runFrom = (top: L): L[] => {
    const run = new Set([top]);
    for (const { parents } of run) {
      const next = byName.get(parents[0] ?? '');
      if (next?.expired === true && next.intact && children.get(next.name)!.every((child) => run.has(child)))
        run.add(next);
    }
    return [...run];
  };
  return layers
    .filter(({ expired, complete }) => !expired && complete)
    .map(runFrom)
    .filter((run) => run.length > 1);
}

/** The merges that are worth their cost now, the best first. They may overlap, so plan again after each. */
export function dueMerges<L extends Layer>(layers: readonly L[], freeBytes: number): Run<L>[] {
  const byName = new Map(layers.map((layer) => [layer.name, layer]));
  const rankOf = ({ at, parents }: L): number => {
    const before = byName.get(parents[0] ?? '')?.at;
    if (before === undefined || weekOf(before) !== weekOf(at)) return 3;
    if (dayOf(before) !== dayOf(at)) return 2;
    return hourOf(before) === hourOf(at) ? 0 : 1;
  };
  const chain = new Set(layers.slice(-1));
  for (const layer of chain) chain.add(byName.get(layer.parents[0] ?? '') ?? layer);
  const isCrowded = chain.size >= bounds.backupChainCrowded;
  return runsOf(layers)
    .flatMap((run) => [
      ...(isFullDue(run, freeBytes) ? [run] : []),
      ...run.map((_top, index) => endedPeriod(run, index, rankOf)),
      ...(run.length > bounds.backupExpiredLayersMax ? [withoutLargest(run)] : []),
      ...(isCrowded && chain.has(run[0]!) ? [run.filter(({ parents }) => parents.length > 0)] : []),
    ])
    .filter((run) => run.length > 1 && run[0]!.complete);
}

/** All merges that free room: each whole run, then ever shorter parts for a target that has no room for more. */
export function allMerges<L extends Layer>(layers: readonly L[]): Run<L>[] {
  return runsOf(layers).flatMap((run) => {
    const parts = [run];
    for (let length = run.length - 1; length > 1; length = Math.ceil(length / 2))
      parts.push(run.slice(0, length));
    return parts;
  });
}

/** On a target that is filling up it is due earlier, while the copy still fits. */
function isFullDue(run: Run<Layer>, freeBytes: number): boolean {
  const last = run.at(-1)!;
  const share = freeBytes < 2 * bytesOf(run) ? bounds.backupEarlyMergeShare : 1;
  return last.parents.length === 0 && bytesOf(run) - last.bytes >= share * last.bytes;
}

/** If `run[top]` is the first of an hour, a day or a week: it, and the expired points of the period before, except the first of those. */
function endedPeriod<L extends Layer>(run: Run<L>, top: number, rankOf: (layer: L) => number): Run<L> {
  const rank = rankOf(run[top]!);
  let end = top + 1;
  while (end < run.length && rankOf(run[end]!) < rank) end++;
  return run.slice(top, end);
}

/** Leaves out the results of earlier merges while they are larger than the rest, so that each rewrite doubles a layer. */
function withoutLargest<L extends Layer>(run: Run<L>): Run<L> {
  const rest = run.slice(0, -1);
  return rest.length > 1 && run.at(-1)!.bytes > bytesOf(rest) ? withoutLargest(rest) : run;
}

export function bytesOf(things: readonly { readonly bytes: number }[]): number {
  return things.reduce((sum, { bytes }) => sum + bytes, 0);
}
