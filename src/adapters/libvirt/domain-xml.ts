/** Edits a domain's XML. Whatever is not edited stays as libvirt wrote it. */
import { dirname } from 'node:path';

import { DOMParser, onErrorStopParsing, XMLSerializer } from '@xmldom/xmldom';
import type { Document, Element } from '@xmldom/xmldom';

import { FalconError, messageOf } from '../../lib/errors.js';
import { oneLine } from '../../lib/one-line.js';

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

export class DomainXml {
  readonly root: Element;
  private readonly document: Document;

  /** Errors: LIBVIRT_FAILED. */
  constructor(text = '<domain/>') {
    try {
      this.document = new DOMParser({ onError: onErrorStopParsing }).parseFromString(text, 'text/xml');
    } catch (error) {
      throw new FalconError('LIBVIRT_FAILED', `the domain's XML is invalid: ${messageOf(error)}`);
    }
    this.root = this.document.documentElement!;
  }

  devices(name: string): Element[] {
    return childrenOf(childrenOf(this.root, 'devices')[0], name);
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

  setBridge(nic: Element, bridge: string): void {
    nic.setAttribute('type', 'bridge');
    removeChildren(nic, 'target');
    this.put(nic, ['source', { bridge }]);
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
      .split(/(?<=>)(?=<)/)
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
