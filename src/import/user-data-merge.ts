/** How cloud-init merges the parts of user data into one configuration. */

export type Settings = Readonly<Record<string, unknown>>;

/** As user-data-parts.py prints it. */
export interface UserDataPart {
  /** Like `part 2`; null: it is the whole file. */
  readonly name: string | null;
  readonly type: string;
  /** Its header Merge-Type. */
  readonly merge: string;
  /** Why cloud-init discards it. */
  readonly error?: { readonly why: string; readonly line?: number; readonly column?: number } | null;
  /** Of a configuration: those of the requested keys that it has. */
  readonly settings?: Settings;
  /** Of a template that only the guest can render: those of the requested keys that occur in it. */
  readonly mentions?: readonly string[];
}

export const mergeSettings = ['merge_how', 'merge_type'] as const;

export function isMapping(value: unknown): value is Settings {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Each as its name and its options, from a text like `list(append)+dict(recurse_array)` or from a list. */
function mergersOf({ settings = {}, merge }: UserDataPart): string[][] {
  const inText = (text: string): string[][] =>
    text
      .split('+')
      .map((one) => one.trim().toLowerCase().replaceAll('-', '_'))
      .filter((one) => one !== '')
      .map((one) => (/^\w+\(.*\)$/.test(one) ? one.split(/[\s(),]+/) : ['']));
  const inList = (one: unknown): string[] =>
    (isMapping(one) && 'settings' in one
      ? [one['name'], one['settings']].flat()
      : Array.isArray(one)
        ? one
        : ['']
    ).map(String);
  const given = settings['merge_how'] ?? settings['merge_type'] ?? '';
  const own = typeof given === 'string' ? inText(given) : [given].flat().map(inList);
  const all = [...own, ...inText(merge)].map(([name = '', ...options]) => [
    name.replace(/^m_/, ''),
    ...options,
  ]);
  return all.length === 0 ? [['dict', 'replace']] : all;
}

/** cloud-init discards a configuration with an unknown merger, or without one for mappings. */
export function canMerge(part: UserDataPart): boolean {
  const names = mergersOf(part).map(([name]) => name!);
  return (
    part.settings === undefined ||
    (names.includes('dict') && names.every((name) => /^(dict|list|str)$/.test(name)))
  );
}

/** Of parts that all can be merged. A mapping that two of them set is taken from one. */
export function mergedSettings(parts: readonly UserDataPart[]): Settings {
  const all: Record<string, unknown> = {};
  for (const part of parts) {
    const [dict = [], list] = ['dict', 'list'].map((name) => mergersOf(part).find(([one]) => one === name));
    for (const [key, value] of Object.entries(part.settings ?? {}))
      all[key] = key in all && !dict.includes('replace') ? combined(all[key], value, dict, list) : value;
  }
  return all;
}

function combined(
  old: unknown,
  value: unknown,
  dict: readonly string[],
  list: readonly string[] | undefined,
): unknown {
  const recurses = dict.includes('recurse_array') || dict.includes('recurse_list');
  if (!recurses || !Array.isArray(old) || !Array.isArray(value)) return old;
  if (list === undefined || list.includes('no_replace')) return old;
  if (list.includes('append')) return old.concat(value);
  if (list.includes('prepend')) return value.concat(old);
  return old.map((one: unknown, index): unknown => value[index] ?? one);
}
