/** Rows of cells as lines, two spaces apart. Without `widths` each column is as wide as its widest cell. */
export function aligned(cells: readonly (readonly string[])[], widths?: readonly number[]): string[] {
  const used =
    widths ?? (cells[0] ?? []).map((_, i) => Math.max(...cells.map((row) => (row[i] ?? '').length)));
  return cells.map((row) =>
    row
      .map((cell, i) => cell.padEnd(used[i] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}
