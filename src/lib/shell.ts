/** Text as part of a shell command. */

/** As one word, in any POSIX shell. */
export function quoted(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** The inverse of `quoted`, for words that are joined by spaces. null: the line has other shell syntax. */
export function splitQuoted(line: string): string[] | null {
  const word = /(?:[\w@%+=:,./-]|'[^']*'|\\')+/g;
  const words = line.match(word) ?? [];
  if (words.join(' ') !== line) return null;
  return words.map((one) => one.replaceAll(/'([^']*)'|\\(')/g, '$1$2'));
}

/** A `falcon` command for the cluster in `directory`, ready to be pasted. */
export function falconCommand(verb: string, directory: string, ...options: readonly string[]): string {
  return ['falcon', verb, ...[directory, ...options].map(quoted)].join(' ');
}
