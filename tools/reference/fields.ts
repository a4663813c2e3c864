/** Flattens a zod schema into the rows of a reference table, by way of its JSON Schema. */
import { z } from 'zod';

import { code } from './markdown.js';

type Schema = z.core.JSONSchema.JSONSchema;

export interface Field {
  /** Like `nodes[].rdma.port`. */
  readonly path: string;
  readonly values: string;
  readonly fallback: string;
  readonly description: string;
  /** It has fields of its own, which follow it. */
  readonly isSection: boolean;
}

export const fieldHead = ['Field', 'Values', 'Default', 'Meaning'];

export function fieldRow({ path, values, fallback, description }: Field): string[] {
  return [code(path), values, fallback, description];
}

export function fieldsOf(schema: z.ZodType): Field[] {
  return children(z.toJSONSchema(schema, { io: 'input', unrepresentable: 'any' }), '');
}

function alternativesOf(schema: Schema): Schema[] {
  if (Array.isArray(schema.type)) return schema.type.map((type) => ({ ...schema, type }));
  return (schema.oneOf ?? schema.anyOf)?.flatMap(alternativesOf) ?? [schema];
}

function itemOf({ items }: Schema): Schema {
  return typeof items === 'object' && !Array.isArray(items) ? items : {};
}

function children(schema: Schema, path: string): Field[] {
  return alternativesOf(schema).flatMap((one) => {
    if (one.type === 'array') return children(itemOf(one), `${path}[]`);
    return Object.entries(one.properties ?? {}).flatMap(([key, inner]) =>
      field(inner as Schema, path === '' ? key : `${path}.${key}`, one.required?.includes(key) === true),
    );
  });
}

function field(schema: Schema, path: string, required: boolean): Field[] {
  const inner = children(schema, path);
  const hasDefault = schema.default !== undefined && (inner.length === 0 || schema.type === 'array');
  const fallback = required ? 'required' : hasDefault ? code(JSON.stringify(schema.default)) : '';
  const values = [...new Set(alternativesOf(schema).map(valuesOf))].join(' or ');
  // The tag of a union heads the fields of its variant.
  const isTag = required && typeof schema.const === 'string';
  const description =
    `${schema.description ?? ''}${isTag ? ' The fields below go with this value.' : ''}`.trim();
  return [{ path, values, fallback, description, isSection: inner.length > 0 }, ...inner];
}

function valuesOf(schema: Schema): string {
  const listed = schema.const === undefined ? schema.enum : [schema.const];
  if (listed !== undefined) return listed.map((value) => code(String(value))).join(', ');
  switch (schema.type) {
    case 'integer':
      return rangeOf(schema);
    case 'array': {
      const most = schema.maxItems === undefined ? 'list' : `list, at most ${schema.maxItems}`;
      return itemOf(schema).enum === undefined ? most : `${most}: ${valuesOf(itemOf(schema))}`;
    }
    case 'null':
      return code('null');
    default:
      return String(schema.type ?? 'any');
  }
}

function rangeOf({ minimum = -Infinity, maximum = Infinity }: Schema): string {
  if (maximum < Number.MAX_SAFE_INTEGER) return `${minimum} to ${maximum}`;
  return minimum > Number.MIN_SAFE_INTEGER ? `integer from ${minimum}` : 'integer';
}
