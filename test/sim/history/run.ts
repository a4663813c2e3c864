/** Runs one history in a world of its own, and checks it after each step. */
import { mkdtempDisposableSync } from 'node:fs';
import { join } from 'node:path';

import { mebibyte } from '../../../src/lib/disks.js';
import { messageOf } from '../../../src/lib/errors.js';
import { Checker } from './checker.js';
import { setDate } from './clock.js';
import { Model } from './model.js';
import { SiteSteps } from './steps.js';
import { World, type RepositoryName, type SiteName } from './world.js';

export interface History {
  readonly steps: readonly string[];
  /** Of the last step; null: it has none. */
  readonly failure: string | null;
}

/** A day and an hour lie between two steps, so points expire. */
const [firstStepAt, stepMs] = [Date.parse('2040-01-02T12:20:00Z'), 25 * 3_600_000];

/** `next` returns a step, such as `a snapshot one` or `vault lose`, or undefined at the end. */
export async function runHistory(
  folder: string,
  next: (model: Model) => string | undefined,
): Promise<History> {
  using root = mkdtempDisposableSync(join(folder, 'world-'));
  const [world, model, steps] = [new World(root.path), new Model(), [] as string[]];
  const checker = new Checker(world, model);
  try {
    model.sites.a.disks = { root: Buffer.alloc(mebibyte) };
    await perform(world, model, 'a write');
    for (let step; (step = next(model)) !== undefined;) {
      steps.push(step);
      setDate(firstStepAt + stepMs * ++model.step);
      await perform(world, model, step);
      await checker.check();
    }
    return { steps, failure: null };
  } catch (error) {
    await world.endCommand();
    const { cause } = error as Error;
    return { steps, failure: [error, cause ?? []].flat().map(messageOf).join(': ') };
  }
}

async function perform(world: World, model: Model, step: string): Promise<void> {
  const [subject, verb, ...words] = step.split(' ') as [string, keyof SiteSteps, ...string[]];
  if (subject in model.sites) {
    const steps = new SiteSteps(world, model, model.sites[subject as SiteName]);
    return (steps[verb] as (...words: string[]) => Promise<void>)(...words);
  }
  const repository = model.repositories[subject as RepositoryName];
  repository.isAway = verb === 'lose';
  world.setAway(repository.name, repository.isAway);
}
