/** What a route of the HTTP API is, what it may call, and how a request finds it. */
import type { Duplex } from 'node:stream';

import type { z } from 'zod';

import { parse, type Parsed } from '../api/schema.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import type {
  ActionInputs,
  ActionName,
  ActionView,
  LatencyView,
  PointsView,
  TimelineView,
  TransferResult,
  UsageView,
  VmView,
} from './schemas.js';
import type { SharedConsole } from './shared-console.js';

export const apiPrefix = '/api/v1';

/** One VM, as the routes need it. */
export interface VmBackend {
  readonly console: SharedConsole;
  view(): VmView;
  timeline(): Promise<TimelineView>;
  points(): Promise<PointsView>;
  latency(): LatencyView;
  usage(): UsageView;
  transferLeader(to: string | null): Promise<TransferResult>;
  /** Returns at once; `view` reports its progress. */
  begin<Name extends ActionName>(name: Name, input: ActionInputs[Name]): ActionView;
  /** A VNC server for one viewer. */
  openDisplay(viewOnly: boolean): Promise<Duplex>;
}

export interface Backend {
  readonly writable: boolean;
  /** The page may insert the ISO images in these. */
  readonly isoDirectories: readonly string[];
  /** By their ids. */
  vms(): ReadonlyMap<string, VmBackend>;
}

interface RouteHead<Input extends z.ZodObject, Result extends z.ZodType> {
  /** The operationId of OpenAPI. */
  readonly id: string;
  /** Every POST counts as a write. */
  readonly method: 'GET' | 'POST';
  /** Below `apiPrefix`. `{vm}` stands for the id of a VM. */
  readonly path: string;
  readonly summary: string;
  /** The query of a GET, the body of a POST. */
  readonly input: Input;
  readonly result: Result;
}

export interface Route extends RouteHead<z.ZodObject, z.ZodType> {
  /** Errors: REQUEST_INVALID, RESOURCE_UNKNOWN, and those of the operation. */
  run(backend: Backend, vm: string, input: unknown): unknown;
}

interface Call<Input> {
  readonly backend: Backend;
  /** The VM of the path. Errors: RESOURCE_UNKNOWN. */
  readonly vm: () => VmBackend;
  readonly input: Input;
}

/** Ties a handler to its schemas, so that the compiler holds it to what the description promises. */
export function route<Input extends z.ZodObject, Result extends z.ZodType>(
  head: RouteHead<Input, Result>,
  handle: (call: Call<z.output<Input>>) => Parsed<Result> | Promise<Parsed<Result>>,
): Route {
  return {
    ...head,
    run: (backend, id, input) =>
      handle({ backend, vm: () => vmOf(backend, id), input: parseInput(head.input, input) }),
  };
}

/** `vm` is empty if the path has none. Errors: RESOURCE_UNKNOWN. */
export function matchRoute(
  routes: readonly Route[],
  method: string,
  path: string,
): { route: Route; vm: string } {
  for (const route of routes.filter((one) => one.method === method)) {
    const match = new RegExp(`^${apiPrefix}${route.path.replace('{vm}', '([\\w-]+)')}$`).exec(path);
    if (match !== null) return { route, vm: match[1] ?? '' };
  }
  throw new FalconError('RESOURCE_UNKNOWN', `${apiPrefix}/openapi.json lists the paths and their methods`);
}

/** Errors: RESOURCE_UNKNOWN. */
export function vmOf(backend: Backend, id: string): VmBackend {
  const found = backend.vms().get(id);
  if (found === undefined) throw new FalconError('RESOURCE_UNKNOWN', `no VM has the id ${id}`);
  return found;
}

function parseInput<Input extends z.ZodObject>(schema: Input, input: unknown): z.output<Input> {
  try {
    return parse(schema, input);
  } catch (error) {
    const { path, detail } = asFalconError(error);
    throw new FalconError('REQUEST_INVALID', detail, { path: path ?? '', cause: error });
  }
}
