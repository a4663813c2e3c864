/** Finds what an operator has changed with virsh in a placeholder (placeholder.ts), so that the domain gets it back. */
import {
  attributeOf,
  childrenOf,
  DomainXml,
  type Element,
  remove,
  removeChildren,
  targetOf,
} from './domain-xml.js';
import { isPlaceholderText, placeholderTag } from './placeholder.js';

export interface Original {
  readonly xml: string;
  /** The elements that differ from the definition before `falcon protect`, like `<memory>`. */
  readonly edits: readonly string[];
}

/** What `DomainXml.setImage` replaces. */
const imageParts = ['driver', 'source', 'backingStore', 'auth', 'encryption'];

/** `kept`: the definition that the placeholder was made from. */
export function originalOf(placeholder: DomainXml, kept: string): Original {
  const [xml, before] = [new DomainXml(placeholder.toString()), new DomainXml(kept)];
  const metadata = xml.find('metadata');
  if (metadata !== undefined) removeChildren(metadata, placeholderTag);
  if (childrenOf(metadata).length === 0) remove(metadata);
  if (isPlaceholderText(xml.find('title')?.textContent ?? '')) copyChildren(before.root, xml.root, ['title']);
  for (const disk of xml.disks) {
    const former = before.drive(targetOf(disk));
    if (former !== undefined && isPlaceholderText(attributeOf(disk, 'source', 'file') ?? ''))
      restoreImage(disk, former);
  }
  const [now, then] = [partsOf(xml), partsOf(before)];
  const changed = [...now, ...then].filter(
    ({ text }) => ![now, then].every((parts) => parts.some((part) => part.text === text)),
  );
  const edits = [...new Set(changed.map(({ name }) => `<${name}>`))];
  return { xml: edits.length === 0 ? kept : xml.toString(), edits };
}

/** The driver's tuning may have been edited, and stays. */
function restoreImage(disk: Element, former: Element): void {
  const [edited] = childrenOf(disk, 'driver');
  disk.setAttribute('type', former.getAttribute('type') ?? 'file');
  copyChildren(former, disk, imageParts);
  const [driver] = childrenOf(disk, 'driver');
  if (driver === undefined || edited === undefined) return;
  for (const { name } of [...driver.attributes]) if (name !== 'type') driver.removeAttribute(name);
  for (const { name, value } of [...edited.attributes]) if (name !== 'type') driver.setAttribute(name, value);
}

function copyChildren(from: Element, to: Element, names: readonly string[]): void {
  removeChildren(to, ...names);
  for (const child of childrenOf(from))
    if (names.includes(child.tagName)) to.appendChild(to.ownerDocument!.importNode(child, true));
}

function partsOf(xml: DomainXml): { readonly name: string; readonly text: string }[] {
  return childrenOf(xml.root)
    .flatMap((part) => (part.tagName === 'devices' ? childrenOf(part) : [part]))
    .map((part) => ({ name: part.tagName, text: JSON.stringify(contentOf(part)) }));
}

/** Without white space, and without the order of attributes and of elements with different names. */
function contentOf(element: Element): unknown {
  const children = childrenOf(element).toSorted((a, b) => a.tagName.localeCompare(b.tagName));
  return [
    element.tagName,
    [...element.attributes].map(({ name, value }) => `${name}=${value}`).sort(),
    children.length === 0 ? (element.textContent ?? '').trim() : children.map(contentOf),
  ];
}
