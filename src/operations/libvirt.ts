/** What can be taken over from a libvirt domain (`virsh dumpxml`), and what cannot. */
import { XMLParser, XMLValidator } from 'fast-xml-parser';

import { bounds } from '../lib/bounds.js';
import { cpuModelPattern, featureObjection, isPassthrough, whyForbidden } from '../lib/cpu-models.js';
import { FalconError } from '../lib/errors.js';

export interface Domain {
  readonly name: string;
  readonly memoryMiB: number;
  readonly cpus: number;
  /** As `vm.cpuModel` has it; null: the domain names none. */
  readonly cpuModel: string | null;
  readonly uefi: boolean;
  /** MAC addresses of its network cards, in their order. */
  readonly macs: readonly string[];
  /** What packets on its networks may have, in bytes; null: as usual. */
  readonly mtu: number | null;
  /** Images of its disks, in their order. */
  readonly images: readonly string[];
  /** What the VM will not have, for people. */
  readonly left: readonly string[];
}

type Element = Readonly<Record<string, unknown>>;

const units: Readonly<Record<string, number>> = {
  ...{ b: 2 ** -20, bytes: 2 ** -20, KB: 1000 / 2 ** 20, MB: 1e6 / 2 ** 20, GB: 1e9 / 2 ** 20 },
  ...{ k: 2 ** -10, KiB: 2 ** -10, M: 1, MiB: 1, G: 1024, GiB: 1024, T: 2 ** 20, TiB: 2 ** 20 },
};

/** Devices that each VM of Falcon has, or that no server needs. */
const unmentioned = ['emulator', 'controller', 'console', 'serial', 'memballoon', 'input', 'channel', 'rng'];

/** Errors: IMAGE_UNUSABLE. */
export function parseDomain(xml: string): Domain {
  const valid = XMLValidator.validate(xml);
  if (valid !== true)
    throw new FalconError('IMAGE_UNUSABLE', `no XML: ${valid.err.msg}, line ${valid.err.line}`);
  const parser = new XMLParser({
    ignoreAttributes: false,
    attributeNamePrefix: '@',
    parseTagValue: false,
    processEntities: false,
    isArray: (_name, path) => /^domain\.(devices\.[a-z]+|cpu\.feature)$/.test(String(path)),
  });
  const domain = child(parser.parse(xml) as Element, 'domain');
  if (domain === null) throw new FalconError('IMAGE_UNUSABLE', 'it describes no libvirt domain');
  const devices = child(domain, 'devices') ?? {};
  const all = (name: string): readonly Element[] => (devices[name] as readonly Element[] | undefined) ?? [];
  const left: string[] = [];
  const os = child(domain, 'os');

  const images: string[] = [];
  for (const disk of all('disk')) {
    const kind = text(disk['@device']) || 'disk';
    const source = child(disk, 'source') ?? {};
    const path = text(source['@file']) || text(source['@dev']);
    if (kind === 'disk' && path !== '') images.push(path);
    else left.push(`${kind} ${text(child(disk, 'target')?.['@dev'])}`.trim());
  }
  const cards = all('interface').map((one) => text(child(one, 'mac')?.['@address']).toLowerCase());
  const macs = cards.filter((mac) => /^[0-9a-f:]{17}$/.test(mac)).slice(0, bounds.guestCardsMax);
  const sizes = all('interface').map((one) => Number(text(child(one, 'mtu')?.['@size'])));
  for (const mac of cards.filter((one) => !macs.includes(one)))
    left.push(`network card ${mac || 'without a MAC address'}`);
  for (const [name, found] of Object.entries(devices)) {
    if (name === 'disk' || name === 'interface' || unmentioned.includes(name)) continue;
    const count = (found as readonly unknown[]).length;
    left.push(count === 1 ? name : `${count} times ${name}`);
  }
  if (images.length === 0)
    throw new FalconError('IMAGE_UNUSABLE', 'the domain has no disk in a file or a block device');
  return {
    name: text(domain['name']) || 'vm',
    memoryMiB: Math.ceil(memory(domain['memory'])),
    cpus: Number(text(domain['vcpu']) || '1'),
    cpuModel: cpuModel(child(domain, 'cpu'), left),
    uefi: text(os?.['@firmware']) === 'efi' || os?.['loader'] !== undefined,
    macs,
    mtu: Math.max(0, ...sizes) || null,
    images,
    left,
  };
}

/** libvirt knows these CPU features, and QEMU has no switch for them. */
const libvirtOnly = ['cmt', 'mbm_total', 'mbm_local', 'osxsave', 'ospke', 'pconfig'];

/** SVM's sub-features, which mean nothing without it. */
const svmDetails =
  /^(npt|lbrv|svm-lock|nrip-save|tsc-scale|vmcb-clean|flushbyasid|pause-filter|pfthreshold|v-vmsave-vmload|vgif|vnmi|svme-addr-chk)$/;

/** Adds what it drops to `left`. */
function cpuModel(cpu: Element | null, left: string[]): string | null {
  if (cpu === null) return null;
  for (const part of ['topology', 'numa']) if (part in cpu) left.push(`CPU ${part}`);
  const mode = text(cpu['@mode']) || 'custom';
  if (mode !== 'custom') {
    left.push(`CPU mode ${mode}`);
    return null;
  }
  const name = text(cpu['model']);
  if (name === '') return null;
  const features = (cpu['feature'] as readonly Element[] | undefined) ?? [];
  const model = [name, ...features.flatMap((feature) => cpuFeature(feature, left))].join(',');
  const valid = model.length <= bounds.cpuModelMaxChars && cpuModelPattern.test(model);
  if (valid && featureObjection(model) === null && !isPassthrough(model)) return model;
  left.push(`CPU model ${model}`);
  return null;
}

function cpuFeature(feature: Element, left: string[]): string[] {
  const name = text(feature['@name']);
  const policy = text(feature['@policy']) || 'require';
  if (libvirtOnly.includes(name) || name.startsWith('vmx-') || svmDetails.test(name)) return [];
  if (policy === 'disable' || policy === 'forbid') return [`-${name}`];
  const why = policy === 'optional' ? 'it is optional' : whyForbidden(name);
  if (why === null) return [`+${name}`];
  left.push(`CPU feature ${name} (${why})`);
  return [];
}

/** In MiB. Without a unit libvirt means KiB. */
function memory(value: unknown): number {
  const unit = units[(isElement(value) && text(value['@unit'])) || 'KiB'];
  const count = Number(text(value));
  if (unit === undefined || !(count > 0))
    throw new FalconError('IMAGE_UNUSABLE', 'the domain says no size of its memory');
  return count * unit;
}

function child(element: Element, name: string): Element | null {
  const found = element[name];
  return isElement(found) ? found : null;
}

/** Of an element or an attribute; empty: there is none. */
function text(value: unknown): string {
  if (typeof value === 'string') return value;
  return isElement(value) && typeof value['#text'] === 'string' ? value['#text'] : '';
}

function isElement(value: unknown): value is Element {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
