/** Parses unknown values with zod schemas, and reports the first problem as a coded error with the path of the wrong value. */
import type { z } from 'zod';

import { FalconError } from '../lib/errors.js';

type DeepReadonly<T> = T extends object ? { readonly [K in keyof T]: DeepReadonly<T[K]> } : T;

/** What a schema returns, with its defaults filled in. */
export type Parsed<Schema extends z.ZodType> = DeepReadonly<z.output<Schema>>;

/** What a schema accepts. */
export type Accepted<Schema extends z.ZodType> = DeepReadonly<z.input<Schema>>;

/** As `params` of a refinement: the error does not repeat the value. */
export const valueHidden = { valueHidden: true } as const;

type Issue = z.core.$ZodIssue;

const typeNames: Readonly<Record<string, string>> = {
  array: 'a list',
  boolean: 'true or false',
  int: 'a whole number',
  number: 'a number',
  object: 'an object',
  record: 'an object',
  string: 'text',
};

/** `root`: the path of `value` itself. Errors: CONFIG_INVALID. */
export function parse<Schema extends z.ZodType>(schema: Schema, value: unknown, root = ''): z.output<Schema> {
  // Most schemas parse one value in a process, so compiling them does not pay.
  const result = schema.safeParse(value, { error: defaultMessage, jitless: true });
  if (result.success) return result.data;
  const issue = firstIssue(result.error.issues);
  if (issue.code === 'unrecognized_keys')
    invalid(pathText(root, [...issue.path, ...issue.keys.slice(0, 1)]), issue.message);
  const path = pathText(root, issue.path);
  const got = issue.path.reduce((inner, key) => (inner as Record<PropertyKey, unknown> | null)?.[key], value);
  if (got === undefined) invalid(path, `is missing; it ${issue.message}`);
  if (issue.code === 'custom' && issue.params?.['valueHidden'] === true) invalid(path, issue.message);
  const isLength = (issue.code === 'too_big' || issue.code === 'too_small') && Array.isArray(got);
  invalid(path, issue.message, isLength ? got.length : got);
}

/** Fails at `path`. `got` is shown, shortened. */
export function invalid(path: string, expected: string, got?: unknown): never {
  const shown = got === undefined ? '' : ` (got ${shorten(JSON.stringify(got))})`;
  throw new FalconError('CONFIG_INVALID', `${expected}${shown}`, { path: path === '' ? 'top level' : path });
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** A problem of an enclosing value comes first: a misspelt key explains the key that is missing. */
function firstIssue(issues: readonly Issue[]): Issue {
  return issues.reduce((best, issue) =>
    issue.path.length < best.path.length && issue.path.every((key, i) => key === best.path[i]) ? issue : best,
  );
}

/** For schemas that have no message of their own. */
function defaultMessage(issue: z.core.$ZodRawIssue): string | undefined {
  switch (issue.code) {
    case 'invalid_type':
      return `must be ${typeNames[issue.expected] ?? issue.expected}`;
    case 'invalid_value':
      return `must be ${alternatives(issue.values)}`;
    case 'invalid_union':
      return Array.isArray(issue['options']) ? `must be ${alternatives(issue['options'])}` : undefined;
    case 'unrecognized_keys':
      return `is not known here; known: ${Object.keys((issue.inst as z.ZodObject).shape).join(', ')}`;
    default:
      return undefined;
  }
}

function alternatives(values: readonly unknown[]): string {
  return values.map((value) => JSON.stringify(value)).join(' or ');
}

/** Like `nodes[1].port`. */
function pathText(root: string, keys: readonly PropertyKey[]): string {
  return keys.reduce<string>((path, key) => {
    if (typeof key === 'number') return `${path}[${key}]`;
    const name = /^[A-Za-z_]\w*$/.test(String(key)) ? String(key) : JSON.stringify(key);
    return path === '' ? name : `${path}.${name}`;
  }, root);
}

function shorten(json: string): string {
  return json.length > 60 ? `${json.slice(0, 57)}...` : json;
}
