/**
 * Rebuilds a domain that another host may have written. libvirt acts on a definition as root, so a setting is copied only if
 * it describes the guest alone, or if this host's own definition of the domain has the same in the same place.
 */
import { bounds } from '../../lib/bounds.js';
import { childrenOf, DomainXml, type Element, type Tag } from './domain-xml.js';
import { guestSettings, type Rule, type Value } from './guest-settings.js';

export interface FilteredDomain {
  readonly xml: DomainXml;
  /** Places of what was left out, such as `devices/serial/source`. */
  readonly dropped: readonly string[];
}

/** These mean something else, or nothing, once an attribute is missing. */
const indivisible = [
  'seclabel',
  'listen',
  'source',
  'backingStore',
  'input',
  'gl',
  'sysinfo',
  'smbios',
  'virtualport',
];

/** `own`: from this host's libvirt, if that has one. `files`: the paths that drives and the kernel may have. */
export function filterDomain(
  untrusted: DomainXml,
  own: DomainXml | null,
  files: readonly string[],
): FilteredDomain {
  const filter = new Filter(files);
  const xml = new DomainXml();
  const root = { element: untrusted.root, own: own?.root, rule: guestSettings, path: [] };
  for (const [name, value] of filter.attributes(root)) xml.root.setAttribute(name, value);
  for (const tag of filter.children(root)) xml.append(xml.root, tag);
  return { xml, dropped: [...filter.dropped] };
}

interface Place {
  readonly element: Element;
  /** Its counterpart in the host's own definition. */
  readonly own: Element | undefined;
  /** undefined: the element is not listed. */
  readonly rule: Rule | undefined;
  readonly path: readonly string[];
}

class Filter {
  readonly dropped = new Set<string>();
  private readonly files: readonly string[];

  constructor(files: readonly string[]) {
    this.files = files;
  }

  attributes(place: Place): [name: string, value: string][] {
    return attributesOf(place.element).filter(([name, value]) => {
      if (this.allowsAttribute(place, name, value)) return true;
      this.dropped.add([...place.path, `@${name}`].join('/'));
      return false;
    });
  }

  children({ element: parent, own, rule, path }: Place): Tag[] {
    const counts = new Map<string, number>();
    return childrenOf(parent).flatMap((element) => {
      const name = element.tagName;
      const index = counts.get(name) ?? 0;
      counts.set(name, index + 1);
      const place = {
        element,
        own: childrenOf(own, name)[index],
        rule: lookUp(rule?.children, name),
        path: [...path, name],
      };
      const tag = this.copy(place);
      if (tag === null) this.dropped.add(place.path.join('/'));
      return tag === null ? [] : [tag];
    });
  }

  private copy(place: Place): Tag | null {
    const { element, own, rule, path } = place;
    const text = textOf(element);
    if (own === undefined || !isSame(element, own)) {
      if (rule === undefined || path.length > bounds.importXmlMaxDepth) return null;
      if (text !== '' && !this.allows(rule.text, text)) return null;
      // A NIC without a type would get user networking, and with it the host's loopback.
      const type = element.getAttribute('type') ?? 'user';
      if (element.tagName === 'interface' && !this.allowsAttribute(place, 'type', type)) return null;
      const isComplete = attributesOf(element).every(([name, value]) =>
        this.allowsAttribute(place, name, value),
      );
      if (!isComplete && indivisible.includes(element.tagName)) return null;
    }
    return [element.tagName, Object.fromEntries(this.attributes(place)), text || this.children(place)];
  }

  private allowsAttribute({ own, rule }: Place, name: string, value: string): boolean {
    return this.allows(lookUp(rule?.attributes, name), value) || own?.getAttribute(name) === value;
  }

  private allows(allowed: Value | undefined, value: string): boolean {
    return allowed === 'file' ? this.files.includes(value) : allowed?.test(value) === true;
  }
}

function lookUp<T>(table: Readonly<Record<string, T>> = {}, name: string): T | undefined {
  if (Object.hasOwn(table, name)) return table[name];
  return /:|^xmlns$/.test(name) ? undefined : table['*'];
}

function attributesOf({ attributes }: Element): [name: string, value: string][] {
  return [...attributes].map(({ name, value }) => [name, value]);
}

/** Empty for an element with children. */
function textOf(element: Element): string {
  return childrenOf(element).length > 0 ? '' : (element.textContent ?? '').trim();
}

function isSame(one: Element, other: Element): boolean {
  const [children, others] = [childrenOf(one), childrenOf(other)];
  const head = (element: Element): string =>
    JSON.stringify([element.tagName, attributesOf(element), textOf(element)]);
  return (
    head(one) === head(other) &&
    children.length === others.length &&
    children.every((child, index) => isSame(child, others[index]!))
  );
}
