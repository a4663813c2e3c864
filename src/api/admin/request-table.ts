/**
 * How a request is declared. Its parameters are checked by the server; its result is typed, not checked.
 *
 * Unknown parameters are ignored, so that a newer caller can talk to an older daemon. A new parameter whose absence
 * would be unsafe therefore needs a new request.
 */
import type { z } from 'zod';

import { FalconError } from '../../lib/errors.js';
import { type Accepted, parse, type Parsed } from '../schema.js';

interface Returned<Result> {
  readonly description: string;
  /** Carries the type, and is never set. */
  readonly type?: Result;
}

export interface RequestSpec {
  readonly description: string;
  readonly params: z.ZodType;
  readonly result: Returned<unknown>;
  /** The code for wrong parameters, where it is not REQUEST_INVALID. */
  readonly refusal?: 'CONFIG_INVALID';
  /** Its parameters and its result may hold bytes (src/hosts/messages.ts). */
  readonly isPacked?: true;
}

export type RequestTable = Readonly<Record<string, RequestSpec>>;

export function returns<Result>(description: string): Returned<Result> {
  return { description };
}

/** What a caller passes. */
export type InputOf<Spec extends RequestSpec> = Accepted<Spec['params']>;

/** What a handler receives. */
export type ParamsOf<Spec extends RequestSpec> = Parsed<Spec['params']>;

export type ResultOf<Spec extends RequestSpec> =
  Spec['result'] extends Returned<infer Result> ? Result : never;

/** What a handler throws is sent as an error with its code. */
export type HandlersOf<Table extends RequestTable> = {
  readonly [Method in keyof Table]: (
    params: ParamsOf<Table[Method]>,
  ) => ResultOf<Table[Method]> | Promise<ResultOf<Table[Method]>>;
};

/** Checks the parameters and calls the handler. Errors: METHOD_UNKNOWN, REQUEST_INVALID, those of the handler. */
export async function dispatch<Table extends RequestTable>(
  table: Table,
  handlers: Partial<HandlersOf<Table>>,
  { method, params }: { readonly method: string; readonly params: unknown },
): Promise<unknown> {
  const spec = Object.hasOwn(table, method) ? table[method] : undefined;
  const handler = handlers[method] as ((params: unknown) => unknown) | undefined;
  if (spec === undefined || handler === undefined)
    throw new FalconError('METHOD_UNKNOWN', method.slice(0, 100));
  return (await handler(checked(spec, params))) ?? null;
}

function checked({ params: schema, refusal }: RequestSpec, params: unknown): unknown {
  try {
    return parse(schema, params);
  } catch (error) {
    if (refusal !== undefined || !(error instanceof FalconError)) throw error;
    throw new FalconError('REQUEST_INVALID', error.detail, { path: error.path });
  }
}
