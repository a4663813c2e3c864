/** Imports point one way: who may import what is one table. */
import { readFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { sourceFiles } from '../support/sources.js';

/** What each layer may import besides itself. */
const layers: Readonly<Record<string, readonly string[]>> = {
  lib: [],
  wire: ['lib'],
  paths: ['lib'],
  ports: ['lib', 'wire'],
  consensus: ['lib', 'wire', 'ports'],
  output: ['lib', 'wire', 'ports'],
  backups: ['lib', 'wire', 'ports', 'guest'],
  transfer: ['lib', 'wire', 'ports', 'backups'],
  guard: ['lib', 'wire', 'ports'],
  health: ['lib', 'wire', 'guard'],
  guest: ['lib', 'wire', 'ports', 'health'],
  state: ['lib', 'wire', 'ports', 'consensus', 'guest'],
  engine: [
    'state',
    'lib',
    'wire',
    'ports',
    'consensus',
    'output',
    'transfer',
    'guard',
    'health',
    'guest',
    'backups',
  ],
  adapters: ['state', 'lib', 'wire', 'ports', 'consensus', 'output', 'transfer', 'guard', 'guest', 'paths'],
  fleet: ['lib', 'wire', 'ports'],
  api: ['state', 'lib', 'wire', 'guard', 'guest', 'backups', 'fleet', 'paths'],
  hosts: ['state', 'lib', 'api', 'adapters', 'fleet', 'paths'],
  manager: ['lib', 'wire', 'fleet', 'api', 'hosts', 'guest'],
  metrics: ['lib', 'api', 'fleet', 'guest', 'paths'],
  import: ['lib'],
  operations: ['state', 'lib', 'api', 'adapters', 'hosts', 'fleet', 'health', 'guest', 'import', 'paths'],
  ui: ['lib', 'api', 'hosts', 'guest', 'operations', 'paths'],
  cli: ['lib', 'api', 'adapters', 'hosts', 'fleet', 'manager', 'guest', 'metrics', 'operations', 'ui'],
  daemon: [
    ...['lib', 'wire', 'ports', 'consensus', 'output', 'transfer', 'guard', 'engine', 'adapters', 'api'],
    ...['fleet', 'manager', 'guest', 'backups', 'metrics', 'paths', 'state'],
  ],
};

/** Which sibling folders each subfolder may use. The files beside them join the parts, or are shared by all. */
const subfolders: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>> = {
  'src/engine': { members: [], vm: [], sessions: ['vm'], backups: ['vm'] },
  'src/api': {
    config: [],
    archive: ['config'],
    directory: ['config'],
    admin: ['config', 'directory'],
    host: ['admin', 'archive', 'config', 'directory'],
  },
  'src/daemon': {
    observe: [],
    beacon: [],
    console: [],
    setup: ['observe'],
    state: ['setup'],
    archive: ['state'],
    scrub: ['archive'],
    admin: ['archive', 'observe', 'state'],
  },
  'src/adapters': {
    addon: [],
    control: [],
    host: ['addon'],
    libvirt: [],
    disks: ['host'],
    qemu: ['addon', 'disks'],
    archive: ['qemu'],
  },
  'src/operations': {
    observe: [],
    archive: ['observe'],
    check: ['observe'],
    hardware: ['check'],
    lifecycle: ['check', 'hardware', 'observe'],
    create: ['archive', 'check', 'lifecycle'],
    members: ['check', 'create', 'lifecycle', 'observe'],
    revert: ['archive', 'hardware', 'lifecycle', 'observe'],
    fleet: ['create', 'lifecycle'],
    selftest: ['check', 'create', 'lifecycle', 'observe'],
    libvirt: ['check', 'create', 'lifecycle', 'members', 'observe'],
  },
  'native/plane': {
    replication: [],
    transfer: [],
    output: ['replication'],
    port: ['output', 'replication', 'transfer'],
    stream: ['port', 'replication', 'transfer'],
    repair: ['stream', 'transfer'],
  },
  'native/vm': { packet: [], rings: ['packet'], lan: ['packet'], flows: ['lan', 'packet'] },
};

/** Cores: no clock, no randomness, no input or output, no promises. */
const pure = ['consensus', 'backups', 'output', 'transfer', 'guard', 'health', 'guest', 'fleet'];
const impure: readonly (readonly [pattern: RegExp, what: string])[] = [
  [/\bfrom '(node:(?!assert\b)[^']+|[a-z@][^'.]*)'/, 'imports what is not its own'],
  [/\bDate\b(?!\w)/, 'reads a clock'],
  [/\bperformance\b/, 'reads a clock'],
  [/\bMath\.random\b/, 'rolls dice'],
  [/\b(setTimeout|setInterval|setImmediate|queueMicrotask)\b/, 'waits'],
  [/\b(async|await|Promise)\b/, 'waits'],
  [/\bprocess\./, 'looks at the process'],
  [/\bconsole\./, 'logs'],
];

interface Import {
  readonly from: string;
  readonly specifier: string;
  readonly typesOnly: boolean;
}

function importsOf(path: string): Import[] {
  const text = withoutComments(readFileSync(path, 'utf8'));
  const found = text.matchAll(/\b(import|export)(\s+type)?\b(?:[^;'"]*?\bfrom)?\s*\(?\s*'([^']+)'/g);
  return [...found].map(([, , type, specifier = '']) => ({
    from: path,
    specifier,
    typesOnly: type !== undefined,
  }));
}

function withoutComments(text: string): string {
  return text.replaceAll(/\/\*[\s\S]*?\*\//g, '').replaceAll(/(^|\s)\/\/.*$/gm, '$1');
}

/** The layer of a path below src, or null. */
function layerOf(path: string): string | null {
  const [top, layer] = relative(repositoryRoot, path).split('/');
  return top === 'src' ? (layer ?? null) : null;
}

/** Types that the seams speak in; they are gone when the program runs. */
const vocabulary = 'src/consensus/types.ts';
const speaksIt = ['ports', 'backups', 'output', 'transfer', 'guard', 'health', 'guest', 'fleet', 'manager'];

/** `falcon-host` is a program like the CLI, and calls operations too. */
const hostProgram = join(repositoryRoot, 'src/hosts/main.ts');

/** Why an import is not allowed; null if it is. */
function objection({ from, specifier, typesOnly }: Import): string | null {
  if (specifier.startsWith('#src/')) return 'uses #src in src: a relative path says the same';
  if (!specifier.startsWith('.')) return null;
  const own = layerOf(from) ?? '';
  const target = layerOf(join(dirname(from), specifier));
  if (target === null) return 'leaves src';
  if (target === own || (layers[own] ?? []).includes(target)) return null;
  if (from === hostProgram && target === 'operations') return null;
  const file = relative(repositoryRoot, join(dirname(from), specifier)).replace(/\.js$/, '.ts');
  if (speaksIt.includes(own) && file === vocabulary && typesOnly) return null;
  return `${own} may not import ${target}`;
}

const files = sourceFiles(['src']).filter((path) => path.endsWith('.ts'));

void t.test('every layer is in the table, and keeps to it', (t) => {
  t.ok(files.length > 10);
  for (const path of files) {
    const layer = layerOf(path) ?? '';
    if (!Object.hasOwn(layers, layer)) t.fail(`${path}: no layer ${layer}`);
    for (const found of importsOf(path)) {
      const why = objection(found);
      if (why !== null) t.fail(`${relative(repositoryRoot, path)}: ${why} (${found.specifier})`);
    }
  }
  t.end();
});

/** What a file needs to run or compile, as paths in the repository. */
function dependenciesOf(path: string): string[] {
  if (!path.endsWith('.ts'))
    return [...readFileSync(path, 'utf8').matchAll(/^#include "(.*)"/gm)].map(
      ([, header]) => `native/${header}`,
    );
  return importsOf(path)
    .filter(({ typesOnly }) => !typesOnly)
    .map(({ specifier }) => relative(repositoryRoot, join(dirname(path), specifier)));
}

for (const [parent, table] of Object.entries(subfolders)) {
  void t.test(`the folders of ${parent} keep to their table, which has no cycle`, (t) => {
    const folderOf = (path: string): string | undefined => new RegExp(`^${parent}/([^/]+)/`).exec(path)?.[1];
    const used = new Set<string>();
    for (const path of sourceFiles([parent])) {
      const own = folderOf(relative(repositoryRoot, path));
      if (own === undefined) continue;
      if (!Object.hasOwn(table, own)) t.fail(`${path}: no folder ${own}`);
      for (const target of dependenciesOf(path).map(folderOf))
        if (target !== undefined && target !== own) used.add(`${own} uses ${target}`);
    }
    const allowed = Object.entries(table).flatMap(([own, targets]) =>
      targets.map((one) => `${own} uses ${one}`),
    );
    t.same([...used].sort(), allowed.sort());
    const order = Object.keys(table);
    t.ok(order.every((own, at) => table[own]!.every((target) => order.indexOf(target) < at)));
    t.end();
  });
}

/** A path that ends where it has been before; empty: the graph has no cycle. */
function cycleIn(graph: ReadonlyMap<string, readonly string[]>): string[] {
  const acyclic = new Set<string>();
  const visit = (nodes: Iterable<string>, path: readonly string[]): string[] => {
    for (const node of nodes) {
      if (acyclic.has(node)) continue;
      if (path.includes(node)) return [...path.slice(path.indexOf(node)), node];
      const cycle = visit(graph.get(node) ?? [], [...path, node]);
      if (cycle.length > 0) return cycle;
      acyclic.add(node);
    }
    return [];
  };
  return visit(graph.keys(), []);
}

void t.test('src has no import cycle, of types either', (t) => {
  const targetsOf = (path: string): string[] =>
    importsOf(path).map(({ specifier }) => join(dirname(path), specifier).replace(/\.js$/, '.ts'));
  const graph = new Map(files.map((path) => [path, targetsOf(path)]));
  t.same(cycleIn(graph), []);
  // The first imports only types of the second.
  const [user, types] = [join(repositoryRoot, 'src/engine/activity.ts'), join(repositoryRoot, vocabulary)];
  t.ok(cycleIn(graph.set(types, [user])).includes(user), 'a planted cycle is found');
  t.end();
});

void t.test('the cores are pure', (t) => {
  for (const path of files.filter((file) => pure.includes(layerOf(file) ?? ''))) {
    const text = withoutComments(readFileSync(path, 'utf8')).replaceAll(/'[^'\n]*'(?!;)|`[^`]*`/g, "''");
    for (const [pattern, what] of impure) {
      const hit = pattern.exec(text);
      if (hit !== null) t.fail(`${relative(repositoryRoot, path)}: ${what}: ${hit[0]}`);
    }
  }
  t.end();
});

void t.test('the native code keeps foreign headers in their places', (t) => {
  const places: readonly (readonly [header: RegExp, places: RegExp])[] = [
    [/#include\s*[<"](napi|node_api|js_native_api)[^>"]*[>"]/, /^(native\/addon|test\/sim\/native)\//],
    [/#include\s*[<"](infiniband|rdma)\/[^>"]*[>"]/, /^native\/fabric\//],
  ];
  for (const path of sourceFiles(['native', 'test/native', 'test/sim/native'])) {
    if (!/\.(h|cc|c)$/.test(path)) continue;
    const text = readFileSync(path, 'utf8');
    for (const [header, place] of places) {
      const hit = header.exec(text);
      if (hit !== null && !place.test(relative(repositoryRoot, path)))
        t.fail(`${path}: ${hit[0]} belongs into ${place.source}`);
    }
  }
  t.end();
});

void t.test('the test itself finds what it looks for', (t) => {
  const at = (path: string, specifier: string, typesOnly = false): string | null =>
    objection({ from: join(repositoryRoot, path), specifier, typesOnly });
  t.equal(at('src/lib/x.ts', '../wire/y.js'), 'lib may not import wire');
  t.equal(at('src/engine/x.ts', '../adapters/y.js'), 'engine may not import adapters');
  t.equal(at('src/adapters/x.ts', '../engine/y.js'), 'adapters may not import engine');
  t.equal(at('src/cli/commands/x.ts', '../../daemon/main.js'), 'cli may not import daemon');
  t.equal(at('src/operations/x.ts', '../cli/command.js'), 'operations may not import cli');
  t.equal(at('src/cli/x.ts', '../../cluster/launch.js'), 'leaves src');
  t.equal(at('src/daemon/main.ts', '../engine/y.js'), null);
  t.equal(at('src/ports/x.ts', '../consensus/types.js', true), null);
  t.equal(at('src/ports/x.ts', '../consensus/types.js'), 'ports may not import consensus');
  t.equal(at('src/ports/x.ts', '../consensus/core.js', true), 'ports may not import consensus');
  t.equal(withoutComments("a // import 'x'\n/* b */c 'http://x'"), "a \nc 'http://x'");
  for (const [pattern] of impure.slice(1))
    t.ok(pattern.test('Date performance Math.random setTimeout await process. console.'));
  t.end();
});
