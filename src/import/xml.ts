/**
 * An XML tree that remembers what has been read. A reader takes what it understands, and `unread` returns the rest.
 * So a setting that nobody thought of is reported instead of lost.
 */
import type { Element } from '@xmldom/xmldom';

import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { parseBoundedXml, XmlLimitError } from '../lib/xml-parser.js';
import { decodeText, readSmallFile } from './document.js';
import { refuse } from './refusal.js';
import type { NamedFile } from './unpack.js';

const shownValueMaxChars = 40;

/** Lookups ignore namespace prefixes. */
export class XmlElement {
  readonly name: string;
  readonly text: string;
  /** What `unread` calls this element, such as "disk vda". */
  label: string | null = null;
  private readonly tag: string;
  private readonly attributes: ReadonlyMap<string, string>;
  private readonly elements: readonly XmlElement[];
  private readonly readAttributes = new Set<string>();
  private state: 'unread' | 'opened' | 'done' = 'unread';

  constructor(element: Element) {
    this.tag = element.tagName;
    this.name = localName(this.tag);
    const attributes = [...element.attributes].filter(({ name }) => !/^xmlns(:|$)/.test(name));
    this.attributes = new Map(attributes.map(({ name, value }) => [localName(name), value]));
    const content = [...element.childNodes];
    this.elements = content
      .filter((node): node is Element => node.nodeType === node.ELEMENT_NODE)
      .map((child) => new XmlElement(child));
    const texts = content.filter(
      (node) => node.nodeType === node.TEXT_NODE || node.nodeType === node.CDATA_SECTION_NODE,
    );
    this.text = texts
      .map(({ nodeValue }) => nodeValue)
      .join('')
      .trim();
  }

  get isEmpty(): boolean {
    return this.text === '' && this.attributes.size === 0 && this.elements.length === 0;
  }

  attribute(name: string): string | null {
    this.readAttributes.add(name);
    return this.attributes.get(name) ?? null;
  }

  children(name: string): XmlElement[] {
    return this.elements.filter((element) => element.name === name).map((element) => element.open());
  }

  /** The first of that name. Any others stay unread. */
  child(name: string): XmlElement | null {
    return this.elements.find((element) => element.name === name)?.open() ?? null;
  }

  /** The children of that name for which `wanted` holds. The others stay unread. */
  select(name: string, wanted: (element: XmlElement) => boolean): XmlElement[] {
    return this.elements
      .filter((element) => element.name === name && wanted(element))
      .map((one) => one.open());
  }

  /** Marks children, and attributes written as `@name`, as accounted for. */
  ignore(...names: readonly string[]): void {
    for (const name of names) {
      if (name.startsWith('@')) this.attribute(name.slice(1));
      else for (const child of this.children(name)) child.done();
    }
  }

  /** Marks everything in this element as accounted for. */
  done(): this {
    this.state = 'done';
    return this;
  }

  /** What has not been read below this element, one phrase for each element. */
  unread(owner: string | null = null): string[] {
    if (this.state === 'done') return [];
    const own = this.label ?? owner;
    const attributes = [...this.attributes].filter(([name]) => !this.readAttributes.has(name));
    const of = own === null ? '' : ` of ${own}`;
    const place = this.label === null ? ` in <${this.tag}>` : '';
    return [
      ...(attributes.length === 0 ? [] : [`${attributeText(attributes)}${place}${of}`]),
      ...this.elements.flatMap((child) =>
        child.state === 'unread' ? [`${child.summary()}${of}`] : child.unread(own),
      ),
    ];
  }

  /** The topmost elements below this one that have not been read. */
  unreadElements(): XmlElement[] {
    if (this.state === 'done') return [];
    return this.elements.flatMap((child) => (child.state === 'unread' ? [child] : child.unreadElements()));
  }

  private summary(): string {
    const attributes = attributeText([...this.attributes].slice(0, 2));
    return attributes === '' ? `<${this.tag}>` : `<${this.tag} ${attributes}>`;
  }

  private open(): this {
    if (this.state === 'unread') this.state = 'opened';
    return this;
  }
}

/** The root element of a file. `what` completes "too large for ...". Errors: USAGE, IMAGE_UNUSABLE. */
export function readXml({ path, label }: NamedFile, what: string): XmlElement {
  const bytes = readSmallFile(path);
  if (bytes === null)
    refuse(`${label} is too large for ${what}: it has more than ${bounds.importDocumentMaxBytes} bytes`);
  return parseXml(decodeText(bytes), label);
}

/** Errors: IMAGE_UNUSABLE. */
export function parseXml(document: string, label: string): XmlElement {
  const text = document.trim();
  if (!text.startsWith('<')) refuse(`${label} is not XML`);
  if (/<!ENTITY/.test(text)) refuse(`${label} declares XML entities, which are not supported`);
  // A parser may take quadratic time in the number of a tag's attributes.
  if (text.split('<').some(isOverlongTag))
    refuse(`${label} has a tag of more than ${bounds.importXmlTagMaxChars} characters`);
  return new XmlElement(rootOf(text, label));
}

/** Errors: IMAGE_UNUSABLE. */
export function wholeNumber(text: string, what: string): number {
  if (!/^\s*\+?\d{1,15}\s*$/.test(text))
    refuse(`${what} must be a whole number, not ${JSON.stringify(text.slice(0, 40))}`);
  return Number(text);
}

/** Errors: IMAGE_UNUSABLE. */
function rootOf(text: string, label: string): Element {
  // Descriptors that were edited by hand use prefixes without declaring them, and lookups ignore prefixes anyway.
  const prefixes = new Set(text.match(/(?<=[<\s])[A-Za-z_][\w.-]{0,63}(?=:)/g));
  const xmlns = Object.fromEntries(
    [...prefixes].filter((name) => !/^xml/.test(name)).map((name) => [name, 'urn:any']),
  );
  let complaint: string | null = null;
  const onError = (
    _level: string,
    message: string,
    { locator }: { locator?: { lineNumber?: number } },
  ): void => {
    if (/^(entity not (found|matching)|EntityRef|Unicode replacement)/.test(message)) return;
    complaint ??= `line ${locator?.lineNumber ?? 1}: ${message.slice(0, 200)}`;
    throw new Error(complaint);
  };
  try {
    return parseBoundedXml(text, bounds.importXmlMaxDepth, { onError, xmlns }).documentElement!;
  } catch (error) {
    if (error instanceof XmlLimitError) refuse(`${label} cannot be read as XML: ${error.message}`);
    refuse(`${label} is not valid XML: ${complaint ?? messageOf(error)}`, error);
  }
}

/** `piece`: from behind one `<` up to the next. */
function isOverlongTag(piece: string): boolean {
  if (piece.length <= bounds.importXmlTagMaxChars || piece.startsWith('!')) return false;
  return !piece
    .slice(0, bounds.importXmlTagMaxChars)
    .replaceAll(/"[^"]*("|$)|'[^']*('|$)/g, '')
    .includes('>');
}

function localName(name: string): string {
  return name.slice(name.indexOf(':') + 1);
}

/** A display's password must not reach the terminal. */
function attributeText(attributes: readonly (readonly [string, string])[]): string {
  return attributes
    .map(([name, value]) => `${name}='${name === 'passwd' ? '...' : value.slice(0, shownValueMaxChars)}'`)
    .join(' ');
}
