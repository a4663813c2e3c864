/** Overlaps the round trips of a series of requests. */

/** Yields the results of `begin` in the order of `items`, with up to `count` of them under way. */
export async function* lookAhead<Item, Result>(
  items: Iterable<Item>,
  count: number,
  begin: (item: Item) => Promise<Result>,
): AsyncGenerator<Result> {
  const pending: Promise<Result>[] = [];
  for (const item of items) {
    const result = begin(item);
    // A failure is thrown in its turn, unless an earlier one has ended the series.
    result.catch(() => undefined);
    if (pending.push(result) >= count) yield await pending.shift()!;
  }
  while (pending.length > 0) yield await pending.shift()!;
}
