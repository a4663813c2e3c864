/** What the schemas of stored state are made of. */
import * as z from 'zod';

export const count = z.int().min(0);

/** In ms since 1970, and small enough to be converted to a date. */
export const time = count.lt(2 ** 47);

/** A type guard. It leaves the value as it is, so fields of a later release are kept, and passed on. */
export function guardOf<T>(schema: z.ZodType): (value: unknown) => value is T {
  return (value): value is T => schema.safeParse(value).success;
}
