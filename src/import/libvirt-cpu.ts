/** The CPUs and the memory of a libvirt domain. */
import { bounds } from '../lib/bounds.js';
import { cpuModelPattern, featureObjection, isPassthrough, whyForbidden } from '../lib/cpu-models.js';
import { mebibyte } from '../lib/disks.js';
import type { Differences } from './differences.js';
import { refuse } from './refusal.js';
import { wholeNumber, type XmlElement } from './xml.js';

/** libvirt knows these CPU features, and QEMU has no switch for them. */
const libvirtOnly = ['cmt', 'mbm_total', 'mbm_local', 'osxsave', 'ospke', 'pconfig'];

/** SVM's sub-features, which mean nothing without it. */
const svmDetails =
  /^(npt|lbrv|svm-lock|nrip-save|tsc-scale|vmcb-clean|flushbyasid|pause-filter|pfthreshold|v-vmsave-vmload|vgif|vnmi|svme-addr-chk)$/;

/** In MiB, rounded up. Errors: IMAGE_UNUSABLE. */
export function readMemory(domain: XmlElement, differences: Differences): number {
  const memory = domain.child('memory')?.done();
  const total = memory === undefined ? numaMiB(domain, differences) : sizeMiB(memory.text, memory);
  if (total === 0) refuse('the domain has no <memory>');
  const current = domain.child('currentMemory');
  const ballooned = current === null ? total : sizeMiB(current.text, current);
  if (ballooned > 0 && ballooned < total)
    differences.changed(`memory: the VM gets all ${total} MiB; the balloon limited it to ${ballooned} MiB`);
  return total;
}

/** The vCPUs that are online at boot. Errors: IMAGE_UNUSABLE. */
export function readCpuCount(domain: XmlElement, differences: Differences): number {
  const vcpu = domain.child('vcpu');
  if (vcpu === null) return 1;
  vcpu.ignore('@placement');
  const most = wholeNumber(vcpu.text, '<vcpu>');
  const listed = domain.child('vcpus')?.done().children('vcpu');
  const current = vcpu.attribute('current');
  const online =
    listed?.filter((one) => one.attribute('enabled') === 'yes').length ??
    (current === null ? most : wholeNumber(current, '<vcpu current>'));
  if (online < 1 || online > most) refuse(`the domain has ${online} of ${most} vCPUs online`);
  if (online < most) differences.dropped(`vCPU hotplug: the VM has the ${online} of ${most} that are online`);
  return online;
}

/** As `vm.cpuModel` has it; null: the VM gets the default. */
export function readCpuModel(cpu: XmlElement | null, differences: Differences): string | null {
  if (cpu === null) return null;
  cpu.ignore('@match', '@check', '@migratable', 'vendor');
  const mode = cpu.attribute('mode') ?? 'custom';
  if (mode !== 'custom') {
    cpu.ignore('model');
    differences.changed(`CPU mode ${mode} becomes the default CPU model, because all hosts need the same`);
    return null;
  }
  const named = cpu.child('model');
  if (named === null) return null;
  named.ignore('@fallback');
  const features = cpu.children('feature').flatMap((feature) => readFeature(feature, differences));
  const model = [named.text, ...features].join(',');
  const valid = model.length <= bounds.cpuModelMaxChars && cpuModelPattern.test(model);
  if (valid && featureObjection(model) === null && !isPassthrough(model)) return model;
  differences.changed(`CPU model ${model} becomes the default CPU model`);
  return null;
}

function readFeature(feature: XmlElement, differences: Differences): string[] {
  const name = feature.attribute('name') ?? '';
  const policy = feature.attribute('policy') ?? 'require';
  if (libvirtOnly.includes(name) || name.startsWith('vmx-') || svmDetails.test(name)) return [];
  if (policy === 'disable' || policy === 'forbid') return [`-${name}`];
  const why = policy === 'optional' ? 'it is optional' : whyForbidden(name);
  if (why === null) return [`+${name}`];
  differences.dropped(`CPU feature ${name} (${why})`);
  return [];
}

/** Without `<memory>`, libvirt adds up the NUMA nodes. */
function numaMiB(domain: XmlElement, differences: Differences): number {
  const cells = domain.child('cpu')?.child('numa')?.done().children('cell') ?? [];
  if (cells.length > 0) differences.dropped('<numa>');
  return cells.reduce((sum, cell) => sum + sizeMiB(cell.attribute('memory') ?? '', cell), 0);
}

/** libvirt's units: KiB by default, any case, `kB` for 1000 bytes, `k` and `KiB` for 1024. */
function sizeMiB(count: string, element: XmlElement): number {
  const unit = element.attribute('unit') ?? 'KiB';
  const found = /^(?:b|bytes?|([kmgtpe])(ib|b)?)$/.exec(unit.toLowerCase());
  if (found === null) refuse(`<${element.name}> has the unknown unit ${JSON.stringify(unit)}`);
  const [, prefix, suffix] = found;
  const factor = prefix === undefined ? 1 : (suffix === 'b' ? 1000 : 1024) ** ('kmgtpe'.indexOf(prefix) + 1);
  return Math.ceil((wholeNumber(count, `<${element.name}>`) * factor) / mebibyte);
}
