/** The steps that can follow in a state of the model, as words. Many of them have to be refused. */
import type { Random } from '../../../src/lib/random.js';
import type { Model, SiteModel } from './model.js';
import { hostNames } from './site.js';

/** A weight, and its variants. */
type Choice = readonly [weight: number, steps: readonly string[]];

const labels = ['one', 'two', 'three'];

export function drawStep(model: Model, random: Random): string {
  const choices: Choice[] = [
    ...Object.values(model.repositories).map(({ name, isAway, owner }): Choice =>
      isAway ? [6, [`${name} return`]] : [owner ? 2 : 0, [`${name} lose`]],
    ),
    ...Object.values(model.sites).flatMap((site) =>
      choicesOf(model, site, random).map(([weight, steps]): Choice => [
        weight,
        steps.map((step) => `${site.name} ${step}`),
      ]),
    ),
  ];
  const lots = choices.flatMap(([weight, steps]) =>
    Array<Choice[1]>(steps.length > 0 ? weight : 0).fill(steps),
  );
  return random.pick(random.pick(lots));
}

function choicesOf(model: Model, site: SiteModel, random: Random): Choice[] {
  const { away, standby, inSync } = site;
  if (site.isLost) return [[4, ['return']]];
  const other = model.otherThan(site);
  const returns: Choice = [4, [...away].map((host) => `return ${host}`)];
  const losses = (some: readonly string[]): Choice => [3, some.map((host) => `lose ${host}`)];
  if (standby !== null)
    return [
      returns,
      losses(hostNames.filter((host) => away.size < 2 && !away.has(host))),
      [5, ['standby']],
      [other.isLost ? 12 : 3, ['promote']],
    ];
  const followable = Object.values(model.repositories).filter(
    ({ owner, points }) => owner === other && points.length > 0 && away.size === 0 && other.standby === null,
  );
  const conversions: Choice = [
    site.disks === null || site.isReplaced ? 10 : 1,
    followable.map(({ name }) => `standby ${name}`),
  ];
  if (site.disks === null) return [conversions];
  // A VM waits for the only server that has its disks, and a site that is replaced resyncs none.
  const spare = hostNames.filter((host) => host !== inSync[0] || (inSync.length > 1 && !site.isReplaced));
  return [
    ...[returns, conversions, losses(away.size === 0 ? spare : [])],
    [other.standby === null ? 0 : 2, ['lose']],
    ...commandsOf(model, site, random),
  ];
}

function commandsOf(model: Model, site: SiteModel, random: Random): Choice[] {
  const { schedule, points } = site;
  const repositories = Object.values(model.repositories);
  const hasTwoDisks = Object.keys(site.disks!).length > 1 || site.pending !== null;
  const always: Choice[] = [
    [8, ['write']],
    [3, ['disk resize', ...(hasTwoDisks ? ['disk remove'] : ['disk add', 'disk pending'])]],
    [4, schedule === null ? [] : ['backup']],
  ];
  // Its next boot settles whose repository it is.
  if (site.claim !== null) return always;
  const some = (...options: string[]): string[] => options.filter(() => random.chance(0.3));
  const options = some('continue', random.pick(['1', '2', '30']));
  const targets = site.isReplaced
    ? [`${schedule!.name} continue`]
    : [...repositories.map(({ name }) => [name, ...options].join(' ')), ...some('off')];
  const which = [...points.keys(), ...points.flatMap(({ label }) => labels.filter((one) => one === label))];
  return [
    ...always,
    [4, labels.map((label) => `snapshot ${label}`)],
    // A server that is away would not accept the target.
    [schedule === null ? 8 : 2, site.upServers.length < 2 ? [] : targets.map((one) => `schedule ${one}`)],
    [1, repositories.filter(({ owner }) => owner !== null).map(({ name }) => `backup ${name}`)],
    [2, schedule === null ? [] : ['prune']],
    [5, which.map((one) => ['revert', one, ...some('no-undo', 'killed')].join(' '))],
    [1, labels.map((label) => `revert ${label}`)],
  ];
}
