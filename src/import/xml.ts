/**
 * An XML tree that remembers what has been read. A reader takes what it understands, and `unread` returns the rest.
 * So a setting that nobody thought of is reported instead of lost.
 */
import { XMLParser, XMLValidator } from 'fast-xml-parser';

import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { decodeText, readSmallFile } from './document.js';
import { refuse } from './refusal.js';
import type { NamedFile } from './unpack.js';

/** A node of fast-xml-parser's ordered output: one key for its name, and one for its attributes. */
type ParsedNode = Readonly<Record<string, unknown>>;

const attributesKey = ':@';
const entities: Readonly<Record<string, string>> = { amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" };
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

  constructor(node: ParsedNode) {
    this.tag = tagOf(node);
    this.name = localName(this.tag);
    const attributes = Object.entries((node[attributesKey] ?? {}) as Record<string, string>);
    this.attributes = new Map(
      attributes
        .filter(([name]) => !/^xmlns(:|$)/.test(name))
        .map(([name, value]) => [localName(name), decodeEntities(value)]),
    );
    const content = node[this.tag] as readonly ParsedNode[];
    this.elements = content.filter(isElement).map((child) => new XmlElement(child));
    this.text = content.map(textOf).join('').trim();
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
  // The parser takes quadratic time in the length of a tag.
  if (text.split('<').some(isOverlongTag))
    refuse(`${label} has a tag of more than ${bounds.importXmlTagMaxChars} characters`);
  const valid = XMLValidator.validate(text);
  if (valid !== true)
    refuse(`${label} is not valid XML: line ${valid.err.line}: ${valid.err.msg.slice(0, 200)}`);
  const roots = parseNodes(text, label).filter(isElement);
  const [root] = roots;
  if (root === undefined || roots.length > 1) refuse(`${label} must have exactly one root element`);
  return new XmlElement(root);
}

/** Errors: IMAGE_UNUSABLE. */
export function wholeNumber(text: string, what: string): number {
  if (!/^\s*\+?\d{1,15}\s*$/.test(text))
    refuse(`${what} must be a whole number, not ${JSON.stringify(text.slice(0, 40))}`);
  return Number(text);
}

function parseNodes(text: string, label: string): ParsedNode[] {
  const parser = new XMLParser({
    preserveOrder: true,
    ignoreAttributes: false,
    attributeNamePrefix: '',
    ignoreDeclaration: true,
    ignorePiTags: true,
    parseTagValue: false,
    trimValues: false,
    processEntities: false,
    cdataPropName: '#cdata',
    maxNestedTags: bounds.importXmlMaxDepth,
  });
  try {
    return parser.parse(text) as ParsedNode[];
  } catch (error) {
    refuse(`${label} cannot be read as XML: ${messageOf(error)}`, error);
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

function tagOf(node: ParsedNode): string {
  return Object.keys(node).find((key) => key !== attributesKey) ?? '#text';
}

function isElement(node: ParsedNode): boolean {
  return !tagOf(node).startsWith('#');
}

function textOf(node: ParsedNode): string {
  const { '#text': text, '#cdata': literal } = node as { '#text'?: string; '#cdata'?: { '#text': string }[] };
  return literal?.map((part) => part['#text']).join('') ?? decodeEntities(text ?? '');
}

function localName(name: string): string {
  return name.slice(name.indexOf(':') + 1);
}

function decodeEntities(text: string): string {
  return text.replaceAll(/&(amp|lt|gt|quot|apos|#\d{1,7}|#x[\da-fA-F]{1,6});/g, (whole, name: string) => {
    if (!name.startsWith('#')) return entities[name] ?? whole;
    const code = Number(name.startsWith('#x') ? `0${name.slice(1)}` : name.slice(1));
    return code > 0 && code <= 0x10ffff ? String.fromCodePoint(code) : whole;
  });
}

/** A display's password must not reach the terminal. */
function attributeText(attributes: readonly (readonly [string, string])[]): string {
  return attributes
    .map(([name, value]) => `${name}='${name === 'passwd' ? '...' : value.slice(0, shownValueMaxChars)}'`)
    .join(' ');
}
