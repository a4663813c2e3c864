/** Numbers and times for the page. */

/** The unit of each factor, largest first. */
const units = [
  [86_400_000, 'd'],
  [3_600_000, 'h'],
  [60_000, 'min'],
  [1000, 's'],
  [1, 'ms'],
] as const;

export function duration(milliseconds: number): string {
  const [factor, unit] = units.find(([least]) => milliseconds >= least) ?? [0.001, 'µs'];
  const value = milliseconds / factor;
  return `${Number(value.toFixed(value < 10 ? 1 : 0))} ${unit}`;
}

/** In its two largest units, down to minutes. A wrong clock may have made it negative. */
export function age(milliseconds: number): string {
  if (Math.abs(milliseconds) < 60_000) return '< 1 min';
  if (milliseconds < 0) return `-${age(-milliseconds)}`;
  const at = units.findIndex(([factor]) => milliseconds >= factor);
  const [[factor, unit], [smaller, smallerUnit]] = [units[at]!, units[at + 1]!];
  const rest = unit === 'min' ? 0 : Math.floor((milliseconds % factor) / smaller);
  return `${Math.floor(milliseconds / factor)} ${unit}${rest === 0 ? '' : ` ${rest} ${smallerUnit}`}`;
}

export function size(bytes: number): string {
  const names = ['KiB', 'MiB', 'GiB', 'TiB'];
  const unit = names.findLastIndex((_name, index) => bytes >= 1024 ** (index + 1));
  return unit < 0 ? `${bytes} B` : `${Number((bytes / 1024 ** (unit + 1)).toFixed(1))} ${names[unit]}`;
}

/** In the browser's time zone, with the date unless it is today. */
export function clock(at: string | number): string {
  const date = new Date(at);
  const time = date.toLocaleTimeString('en-GB');
  return date.toDateString() === new Date().toDateString() ? time : `${date.toLocaleDateString()} ${time}`;
}

export function sentence(text: string): string {
  return text.replace(
    /^(the|it|no|a|output|backups|waiting) /,
    (word) => word.charAt(0).toUpperCase() + word.slice(1),
  );
}

export function plural(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

export function listed(names: readonly string[], word: 'and' | 'or' = 'and'): string {
  return new Intl.ListFormat('en-GB', { type: word === 'and' ? 'conjunction' : 'disjunction' }).format(names);
}

/** A package's version continues with the time of its build and the versions of its QEMUs. */
export function shortVersions(text: string): string {
  return text.replaceAll(/(\d+\.\d+\.\d+)\+[\w.+~-]+/g, '$1');
}

/** As in src/lib/shell.ts, which the browser cannot load. */
export function falconCommand(verb: string, vm: string, ...options: readonly string[]): string {
  const word = /^[\w./:@+=,-]+$/.test(vm) ? vm : `'${vm.replaceAll("'", "'\\''")}'`;
  return ['falcon', verb, word, ...options].join(' ');
}
