/** CPU models: how `vm.cpuModel` is written, and which model a new VM gets. */

/** What KVM and QEMU support on one host. */
export interface CpuOffer {
  readonly models: readonly string[];
  readonly features: readonly string[];
}

/** A model, then features as `+aes`, `-aes`, `aes=on` or `aes=off`. */
export const cpuModelPattern = /^[A-Za-z0-9][\w.-]*(,([+-][a-z0-9][\w.-]*|[a-z0-9][\w.-]*=(on|off)))*$/;

/**
 * Best first. A versioned name means the same vCPU in every QEMU that knows it. Where a family has versions without
 * TSX, only those are listed: microcode and kernel updates switch TSX off. AMD's models come first because no Intel
 * host supports them, while AMD hosts support some of Intel's.
 */
const families: readonly (readonly [name: string, versions: readonly number[]])[] = [
  ['EPYC-Genoa', [1]],
  ['EPYC-Milan', [2, 1]],
  ['EPYC-Rome', [3, 2, 4, 1]],
  ['EPYC', [4, 3, 2, 1]],
  ['Dhyana', [2, 1]],
  ['GraniteRapids', [2, 1]],
  ['SapphireRapids', [3, 2, 1]],
  ['Icelake-Server', [6, 5, 4, 3, 2]],
  ['Cascadelake-Server', [5, 4, 3]],
  ['Skylake-Server', [5, 4, 3]],
  ['ClearwaterForest', [1]],
  ['SierraForest', [2, 1]],
  ['Skylake-Client', [4, 3]],
  ['Broadwell', [4, 2]],
  ['Haswell', [4, 2]],
  ['IvyBridge', [2, 1]],
  ['SandyBridge', [2, 1]],
  ['Snowridge', [4]],
  ['Denverton', [3, 2]],
  ['Westmere', [2, 1]],
  ['Nehalem', [2, 1]],
];

export const rankedModels: readonly string[] = families.flatMap(([name, versions]) =>
  versions.map((version) => `${name}-v${version}`),
);

/** A guest needs these to mitigate speculative execution flaws, and most named models leave them out. */
const mitigations = 'pcid spec-ctrl stibp ssbd md-clear ibpb amd-stibp amd-ssbd virt-ssbd'.split(' ');

/** The best model that all hosts support, with the mitigations that all have; null: they share none. */
export function bestModel(hosts: readonly CpuOffer[]): string | null {
  const model = rankedModels.find((name) => hosts.every(({ models }) => models.includes(name)));
  if (model === undefined || hosts.length === 0) return null;
  const shared = mitigations.filter((name) => hosts.every(({ features }) => features.includes(name)));
  return [model, ...shared.map((name) => `+${name}`)].join(',');
}

const forbidden: readonly (readonly [names: RegExp, why: string])[] = [
  [/^(vmx|svm)(-|$)/, 'checkpoints do not support nested virtualization'],
  [/^invtsc$/, 'a TSC does not stay invariant across checkpoints'],
  [/^(sgx|intel-pt|pmu$|hv-)/, 'checkpoints do not support it'],
  [/^(x-|host-)/, 'it is a QEMU option, not a CPU feature'],
];

/** Why no VM may enable this feature; null: any may. */
export function whyForbidden(feature: string): string | null {
  const name = feature.replaceAll('_', '-');
  return forbidden.find(([names]) => names.test(name))?.[1] ?? null;
}

/** What is wrong with the features of a model that matches `cpuModelPattern`; null: nothing. */
export function featureObjection(cpuModel: string): string | null {
  for (const setting of cpuModel.split(',').slice(1)) {
    const name = setting.replace(/^[+-]|=\w+$/, '');
    if (['enforce', 'check', 'migratable'].includes(name)) return `must not set QEMU's option ${name}`;
    const why = setting.startsWith('+') || setting.endsWith('=on') ? whyForbidden(name) : null;
    if (why !== null) return `must not enable ${name} (${why})`;
  }
  return null;
}

export function modelName(cpuModel: string): string {
  return cpuModel.split(',')[0] ?? '';
}

/** Its features change with the host's CPU, microcode, kernel and QEMU. */
export function isPassthrough(cpuModel: string): boolean {
  return ['host', 'max'].includes(modelName(cpuModel));
}
