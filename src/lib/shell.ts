/** Text as part of a shell command. */

/** As one word, in any POSIX shell. */
export function quoted(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** A `falcon` command for the cluster in `directory`, ready to be pasted. */
export function falconCommand(verb: string, directory: string, ...options: readonly string[]): string {
  return ['falcon', verb, ...[directory, ...options].map(quoted)].join(' ');
}
