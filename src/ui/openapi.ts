/** The OpenAPI 3.1 description, generated from the routes and their zod schemas. */
import * as z from 'zod';

import { apiPrefix, type Route } from './route.js';
import { errorBody } from './schemas.js';

type JsonSchema = z.core.JSONSchema.BaseSchema;

export function describeApi(routes: readonly Route[]): object {
  const paths: Record<string, Record<string, object>> = {};
  for (const route of routes) (paths[route.path] ??= {})[route.method.toLowerCase()] = operation(route);
  return {
    openapi: '3.1.0',
    info: {
      title: 'Falcon',
      version: '1',
      description: 'The API of falcon ui. POST requests need a server that was started with --allow-writes.',
    },
    servers: [{ url: apiPrefix }],
    security: [{ token: [] }],
    paths,
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer' } },
      responses: { error: { description: 'A coded error.', content: content(errorBody) } },
    },
  };
}

function operation({ id, method, path, summary, input, result }: Route): object {
  const vm = { name: 'vm', in: 'path', required: true, schema: { type: 'string' } };
  return {
    operationId: id,
    summary,
    parameters: [...(path.includes('{vm}') ? [vm] : []), ...(method === 'GET' ? queryParameters(input) : [])],
    ...(method === 'POST' && { requestBody: { required: true, content: content(input) } }),
    responses: {
      200: { description: 'Success.', content: content(result) },
      default: { $ref: '#/components/responses/error' },
    },
  };
}

function queryParameters(query: z.ZodObject): object[] {
  const { properties = {}, required = [] } = jsonSchema(query);
  return Object.entries(properties).map(([name, schema]) => ({
    name,
    in: 'query',
    required: required.includes(name),
    schema,
  }));
}

function content(schema: z.ZodType): object {
  return { 'application/json': { schema: jsonSchema(schema) } };
}

/** The input form leaves responses open to the fields that a later release adds. */
function jsonSchema(schema: z.ZodType): JsonSchema {
  const generated = z.toJSONSchema(schema, {
    io: 'input',
    override: ({ jsonSchema: part }) => {
      if (part.format === 'date-time') delete part.pattern;
      if (part.maximum === Number.MAX_SAFE_INTEGER) delete part.maximum;
      if (part.minimum === Number.MIN_SAFE_INTEGER) delete part.minimum;
    },
  });
  delete generated.$schema;
  return generated;
}
