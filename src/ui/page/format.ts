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

export function size(bytes: number): string {
  const names = ['KiB', 'MiB', 'GiB', 'TiB'];
  const unit = names.findLastIndex((_name, index) => bytes >= 1024 ** (index + 1));
  return unit < 0 ? `${bytes} bytes` : `${(bytes / 1024 ** (unit + 1)).toFixed(1)} ${names[unit]}`;
}

/** In the browser's time zone, with the date unless it is today. */
export function clock(at: string | number): string {
  const date = new Date(at);
  const time = date.toLocaleTimeString('en-GB');
  return date.toDateString() === new Date().toDateString() ? time : `${date.toLocaleDateString()} ${time}`;
}

export function sentence(text: string): string {
  return text.replace(/^(the|no|a|output|backups) /, (word) => word.charAt(0).toUpperCase() + word.slice(1));
}
