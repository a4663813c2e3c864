/** The configuration of a Proxmox VE VM, as its file or `qm config` has it. Like XmlElement, it remembers what has been read. */
import { bounds } from '../lib/bounds.js';
import { refuse } from './refusal.js';

/** A value like `local:vm-100-disk-0,ssd=1`. */
export class Properties {
  readonly key: string;
  readonly text: string;
  private readonly values = new Map<string, string>();
  private readonly read = new Set<string>();

  constructor(key: string, text: string) {
    this.key = key;
    this.text = text;
    for (const part of text.split(',').filter((one) => one.trim() !== '')) {
      const [, name = '', value = ''] = /^(?:([\w-]+)=)?(.*)$/s.exec(part.trim()) ?? [];
      this.values.set(name, value);
    }
  }

  /** The number in a key like `scsi3`. */
  get index(): number {
    return Number(/\d+$/.exec(this.key)?.[0]);
  }

  get(name: string): string | undefined {
    this.read.add(name);
    return this.values.get(name);
  }

  /** The property whose name may be left out. */
  main(name = ''): string | undefined {
    return this.get('') ?? this.get(name);
  }

  ignore(...names: readonly string[]): void {
    for (const name of names) this.read.add(name);
  }

  unread(): string[] {
    return [...this.values].flatMap(([name, value]) =>
      this.read.has(name) ? [] : [`${name}=${value} of ${this.key}`],
    );
  }
}

export class ProxmoxConfig {
  /** Of snapshots and pending changes, which follow the VM's own lines. */
  readonly sections: string[] = [];
  /** The keys that the next boot changes or adds. */
  readonly pendingKeys: string[] = [];
  private readonly lines = new Map<string, string>();
  private readonly opened = new Map<string, Properties>();

  /** Errors: IMAGE_UNUSABLE. */
  constructor(text: string, label: string) {
    for (const [index, line] of text
      .split('\n')
      .map((one) => one.trim())
      .entries()) {
      const section = /^\[(.+)\]$/.exec(line)?.[1];
      if (section !== undefined) this.sections.push(section);
      if (/^pending$/i.test(this.sections.at(-1) ?? ''))
        this.pendingKeys.push(...(/^\w+(?=:)/.exec(line) ?? []));
      if (this.sections.length > 0 || line === '' || line.startsWith('#')) continue;
      const [, key, value = ''] = /^([a-z][\w-]{0,63}):\s*(.*)$/.exec(line) ?? [];
      if (key === undefined)
        refuse(`${label} is no configuration of Proxmox VE: line ${index + 1} is not like "key: value"`);
      this.lines.set(key, value);
      if (this.lines.size > bounds.proxmoxKeysMax)
        refuse(`${label} has more than ${bounds.proxmoxKeysMax} settings`);
    }
  }

  has(key: string): boolean {
    return this.lines.has(key);
  }

  /** Empty if the key is absent. */
  get(key: string): Properties {
    const properties = this.opened.get(key) ?? new Properties(key, this.lines.get(key) ?? '');
    this.opened.set(key, properties);
    return properties;
  }

  /** Those like `net0` for `net`, by their numbers. */
  numbered(prefix: string): Properties[] {
    const keys = [...this.lines.keys()].filter((key) => new RegExp(`^${prefix}\\d+$`).test(key));
    return keys.map((key) => this.get(key)).sort((a, b) => a.index - b.index);
  }

  /** Only the keys of whole lines, whose values may be passwords. */
  unread(ignored: RegExp): string[] {
    return [...this.lines.keys()].flatMap(
      (key) => this.opened.get(key)?.unread() ?? (ignored.test(key) ? [] : [key]),
    );
  }
}

export function isOn(value: string | undefined, fallback = false): boolean {
  return value === undefined ? fallback : /^(1|on|yes|true)$/i.test(value);
}
