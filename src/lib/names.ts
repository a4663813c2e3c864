/** Lists names in a sentence: "h1", "h1 and h2", "h1, h2 and h3". */
export function listed(names: readonly string[]): string {
  return names.length < 3 ? names.join(' and ') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;
}
