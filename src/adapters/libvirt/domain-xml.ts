/** Edits a domain's XML. Whatever is not edited stays as libvirt wrote it. */
import { dirname } from 'node:path';

import { type Document, type Element, onErrorStopParsing, XMLSerializer } from '@xmldom/xmldom';

import { bounds } from '../../lib/bounds.js';
import { parsePort, portText, vlansIn } from '../../lib/bridge-port.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { oneLine } from '../../lib/one-line.js';
import { parseBoundedXml } from '../../lib/xml-parser.js';

export type { Element };

/** An element to be made. An attribute that is null is left out. */
export type Tag = readonly [
  name: string,
  attributes?: Readonly<Record<string, string | number | null>>,
  content?: string | readonly Tag[],
];

export interface DiskImage {
  readonly path: string;
  readonly isDevice: boolean;
}

export function childrenOf(parent: Element | undefined, name?: string): Element[] {
  const all = [...(parent?.childNodes ?? [])].filter(
    (node): node is Element => node.nodeType === node.ELEMENT_NODE,
  );
  return name === undefined ? all : all.filter(({ tagName }) => tagName === name);
}

/** Of the first child with that name. */
export function attributeOf(parent: Element, child: string, name: string): string | null {
  return childrenOf(parent, child)[0]?.getAttribute(name) ?? null;
}

export function removeChildren(parent: Element, ...names: readonly string[]): void {
  for (const child of childrenOf(parent)) if (names.includes(child.tagName)) parent.removeChild(child);
}

export function remove(element: Element | undefined): void {
  element?.parentNode?.removeChild(element);
}

export function textOf(element: Element): string {
  return new XMLSerializer().serializeToString(element);
}

/** Of a drive, like `vda`. */
export function targetOf(drive: Element): string {
  return attributeOf(drive, 'target', 'dev') ?? '';
}

/** Identifies a drive's data; empty without a medium. */
export function sourceOf(drive: Element): string {
  const [source] = childrenOf(drive, 'source');
  const host = ['name', 'port', 'socket'].map((name) => source && attributeOf(source, 'host', name));
  const own = ['file', 'dev', 'dir', 'path', 'pool', 'volume', 'name'].map((name) =>
    source?.getAttribute(name),
  );
  return [source?.getAttribute('protocol'), ...host, ...own].filter(Boolean).join(':');
}

/** QEMU's id of a drive. Only the XML of a running domain lists those that libvirt assigns. */
export function aliasOf(drive: Element): string {
  const bus = attributeOf(drive, 'target', 'bus');
  const fields = ['controller', 'bus', ...(bus === 'scsi' ? ['target'] : []), 'unit'];
  const letters = targetOf(drive).slice(2).match(/[a-z]/g) ?? [];
  const index = letters.reduce((sum, letter) => sum * 26 + letter.charCodeAt(0) - 96, 0) - 1;
  const place =
    bus === 'virtio' ? `-disk${index}` : fields.map((name) => attributeOf(drive, 'address', name)).join('-');
  return attributeOf(drive, 'alias', 'name') ?? `${bus}${place}`;
}

/** As `nodes[].bridges` has it; null: the NIC names no bridge. */
export function portOf(nic: Element): string | null {
  const bridge = attributeOf(nic, 'source', 'bridge');
  const [vlan] = childrenOf(nic, 'vlan');
  return (
    bridge && portText({ bridge, vlan: vlan === undefined ? null : Number(attributeOf(vlan, 'tag', 'id')) })
  );
}

export class DomainXml {
  readonly root: Element;
  private readonly document: Document;

  /** Errors: LIBVIRT_FAILED. */
  constructor(text = '<domain/>') {
    try {
      this.document = parseBoundedXml(text, bounds.domainXmlMaxDepth, { onError: onErrorStopParsing });
    } catch (error) {
      throw new FalconError('LIBVIRT_FAILED', `the domain's XML is invalid: ${messageOf(error)}`);
    }
    this.root = this.document.documentElement!;
  }

  devices(name: string): Element[] {
    return childrenOf(childrenOf(this.root, 'devices')[0], name);
  }

  /** The first element at that path below the root. */
  find(...path: readonly string[]): Element | undefined {
    return path.reduce<Element | undefined>((parent, name) => childrenOf(parent, name)[0], this.root);
  }

  drive(target: string | undefined): Element | undefined {
    return this.devices('disk').find((drive) => targetOf(drive) === target);
  }

  nic(mac: string | null): Element | undefined {
    return this.devices('interface').find((nic) => attributeOf(nic, 'mac', 'address') === mac);
  }

  get cdroms(): Element[] {
    return this.devices('disk').filter((drive) => drive.getAttribute('device') === 'cdrom');
  }

  /** Without CD-ROM and floppy drives. */
  get disks(): Element[] {
    return this.devices('disk').filter(
      (disk) => !['cdrom', 'floppy'].includes(disk.getAttribute('device') ?? ''),
    );
  }

  /** The directory of the first disk; empty if that is no file. */
  get images(): string {
    const [disk] = this.disks;
    const file = disk && attributeOf(disk, 'source', 'file');
    return file == null ? '' : dirname(file);
  }

  append(parent: Element, [name, attributes = {}, content = []]: Tag): Element {
    const element = this.document.createElement(name);
    for (const [key, value] of Object.entries(attributes))
      if (value !== null) element.setAttribute(key, String(value));
    if (typeof content === 'string') element.appendChild(this.document.createTextNode(content));
    else for (const tag of content) this.append(element, tag);
    parent.appendChild(element);
    return element;
  }

  /** In place of all children with that name. */
  put(parent: Element, tag: Tag): Element {
    removeChildren(parent, tag[0]);
    return this.append(parent, tag);
  }

  /** The image is raw. */
  setImage(disk: Element, { path, isDevice }: DiskImage): void {
    removeChildren(disk, 'backingStore', 'mirror', 'auth', 'encryption');
    disk.setAttribute('type', isDevice ? 'block' : 'file');
    this.put(disk, ['source', isDevice ? { dev: path } : { file: path }]);
    const driver = childrenOf(disk, 'driver')[0] ?? this.append(disk, ['driver', { name: 'qemu' }]);
    driver.setAttribute('type', 'raw');
    removeChildren(driver, 'metadata_cache');
  }

  addDevice(tag: Tag): Element {
    return this.append(this.find('devices') ?? this.append(this.root, ['devices']), tag);
  }

  /** `cores`: of each socket; null: libvirt's default. */
  setCpus(count: number, cores: number | null): void {
    this.put(this.root, ['vcpu', {}, String(count)]);
    removeChildren(this.root, 'vcpus', 'cputune');
    remove(this.find('cpu', 'topology'));
    if (cores === null) return;
    const cpu = this.find('cpu') ?? this.append(this.root, ['cpu']);
    this.append(cpu, ['topology', { sockets: count / cores, cores, threads: 1 }]);
  }

  /** `port`: with its VLAN, if it has one. */
  setBridge(nic: Element, port: string, isOpenVswitch = false): void {
    const { bridge, vlan, trunks } = parsePort(port);
    nic.setAttribute('type', 'bridge');
    removeChildren(nic, 'target', 'vlan', 'virtualport');
    this.put(nic, ['source', { bridge }]);
    if (trunks !== undefined) {
      const tagged = vlansIn(trunks).filter((id) => id !== vlan);
      const native = vlan === null ? [] : [{ id: vlan, nativeMode: 'untagged' }];
      const tags = [...native, ...tagged.map((id) => ({ id }))];
      this.append(nic, ['vlan', { trunk: 'yes' }, tags.map((tag) => ['tag', tag] as const)]);
    } else if (vlan !== null) this.append(nic, ['vlan', {}, [['tag', { id: vlan }]]]);
    if (isOpenVswitch) this.append(nic, ['virtualport', { type: 'openvswitch' }]);
  }

  /** With drives that need no pool, server or secret. */
  withoutImages(): DomainXml {
    const copy = new DomainXml(this.toString());
    for (const drive of copy.devices('disk'))
      copy.setImage(drive, { path: `/${targetOf(drive)}`, isDevice: false });
    return copy;
  }

  /** With NICs that need nothing on the host. libvirt would create their taps even to print a command line. */
  withoutNetworks(): DomainXml {
    const copy = new DomainXml(this.toString());
    for (const nic of copy.devices('interface')) {
      removeChildren(
        nic,
        'source',
        'target',
        'mtu',
        'filterref',
        'vlan',
        'virtualport',
        'bandwidth',
        'port',
        'script',
      );
      for (const driver of childrenOf(nic, 'driver'))
        for (const name of ['name', 'queues']) driver.removeAttribute(name);
      nic.setAttribute('type', 'user');
    }
    return copy;
  }

  /** For people: one element on each line, indented. */
  indented(): string[] {
    let depth = 0;
    return this.toString()
      .split(/(?<=>)\s*(?=<)/)
      .map((line) => {
        if (line.startsWith('</')) depth--;
        const indent = '  '.repeat(depth);
        if (!line.includes('</') && !line.endsWith('/>')) depth++;
        return indent + oneLine(line);
      });
  }

  toString(): string {
    return new XMLSerializer().serializeToString(this.document);
  }
}

/** libvirt 9.0 prints the features by which it has chosen a running domain's firmware, and then refuses that XML. */
export function withoutUnusedFeatures(text: string): string {
  const xml = new DomainXml(text);
  const features = xml.find('os', 'firmware');
  if (features === undefined || xml.find('os')?.hasAttribute('firmware') === true) return text;
  remove(features);
  return xml.toString();
}
