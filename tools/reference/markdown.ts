/** The parts of Markdown that the reference pages use. */

export function page(title: string, body: readonly string[]): string {
  const notice = '<!-- Generated from the source by `make reference`. Do not edit. -->';
  return `${[notice, `# ${title}`, ...body].join('\n\n')}\n`;
}

export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`;
  return [head, head.map(() => '---'), ...rows].map(line).join('\n');
}

export function code(text: string): string {
  return `\`${text}\``;
}

export function block(lines: readonly string[]): string {
  return ['```', ...lines, '```'].join('\n');
}

/** Terminal text as Markdown. Its own code spans stay. */
export function escaped(text: string): string {
  return text.replaceAll(/`[^`]*`|[\\<*]/g, (found) => (found.length > 1 ? found : `\\${found}`));
}
