/** Builds and updates the page. Strings only ever become text nodes, never markup. */
/// <reference lib="dom" />

/** The colour of a state. `none` is grey. */
export type Tone = 'good' | 'warn' | 'risk' | 'bad' | 'accent' | 'none';

type Attributes = Readonly<Record<string, string | number | boolean>>;
export type Child = Node | string | null;

export function html(tag: string, attributes: Attributes = {}, ...children: readonly Child[]): Element {
  return fill(document.createElement(tag), attributes, children);
}

export function svg(tag: string, attributes: Attributes = {}, ...children: readonly Child[]): Element {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
}

export function badge(text: string, tone: Tone): Element {
  return html('span', { class: 'badge', 'data-tone': tone }, text);
}

/** The column `wide` takes the spare room. On a narrow screen each row becomes a block, whose cells show their heads. */
export function table(
  heads: readonly string[],
  rows: readonly (readonly Child[])[],
  wide = heads.at(-1),
): Element {
  const cell = (child: Child, index: number): Element =>
    html(
      'td',
      { 'data-head': heads[index] ?? '', class: heads[index] === wide && 'wide' },
      child === '' ? null : child,
    );
  return html(
    'table',
    {},
    html('thead', {}, html('tr', {}, ...heads.map((head) => html('th', {}, head)))),
    html('tbody', {}, ...rows.map((cells) => html('tr', {}, ...cells.map(cell)))),
  );
}

export function part(id: string): HTMLElement {
  const found = document.getElementById(id);
  if (found === null) throw new Error(`the page has no #${id}`);
  return found;
}

/** Gives `parent` these children, changing as little as possible: focus, a selection and a click in progress survive. */
export function show(parent: Element, ...children: readonly Child[]): void {
  const wanted = children.flatMap((child) => (typeof child === 'string' ? new Text(child) : (child ?? [])));
  const present = [...parent.childNodes];
  for (const surplus of present.slice(wanted.length)) surplus.remove();
  for (const [i, node] of wanted.entries()) {
    const old = present[i];
    if (old === undefined) parent.append(node);
    else if (!old.isEqualNode(node)) update(old, node);
  }
}

function update(old: ChildNode, node: Node): void {
  if (!(old instanceof Element && node instanceof Element && old.tagName === node.tagName))
    return old.replaceWith(node);
  for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) old.setAttribute(name, value);
  show(old, ...node.childNodes);
}

function fill(element: Element, attributes: Attributes, children: readonly Child[]): Element {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, value === true ? '' : String(value));
  }
  element.append(...children.filter((child) => child !== null));
  return element;
}
