/**
 * Only the listed places can end, power off or boot a guest, revoke disks or withhold the network, and each acts on a
 * decision of src/guest/disruptions.ts. A new caller needs a reason there, and a line in the manual.
 */
import { readFileSync } from 'node:fs';
import { join, relative } from 'node:path';

import t from 'tap';
import ts from 'typescript';

import { repositoryRoot } from '../../src/lib/root.js';
import { pathMatches, sourceFiles } from '../support/sources.js';

const keeper = 'engine/vm/guest-keeper';
const queue = 'engine/vm/guest-queue';

/** For each function, as `module#name`, the other modules that may use it. */
const callers: Readonly<Record<string, readonly string[]>> = {
  'guest/disruptions#decideDisruption': [
    ...['guest/core', 'api/host/end-orphan', 'engine/vm/boots', 'engine/vm/power'],
    ...['engine/vm/disk-record', 'engine/backups/backups', 'adapters/disks/disk-files'],
  ],
  // The keeper carries out the effects of guest/core. A resync prepares after the event `overwritten`.
  [`${queue}#start`]: [keeper],
  [`${queue}#stop`]: [keeper],
  [`${queue}#kill`]: [keeper],
  [`${queue}#quarantine`]: [keeper],
  [`${queue}#prepare`]: ['engine/sessions/resync-target-steps'],
  'ports/data-plane#admitInput': [keeper],
  'ports/guest#start': [queue],
  'ports/guest#prepare': [queue],
  // A daemon that stops has left any guest that guest/core has not ended to its successor.
  'ports/guest#stop': [queue, 'daemon/daemon'],
  'ports/guest#freeze': [queue],
  'ports/guest#powerButton': ['engine/vm/power'],
  'adapters/qemu/qemu#stop': [],
  'adapters/qemu/qemu#freeze': [],
  'adapters/qemu/qemu#powerButton': [],
  'adapters/qemu/machine#end': ['adapters/qemu/qemu'],
  'adapters/qemu/qemu-process#kill': ['adapters/qemu/machine'],
  'lib/guest-processes#endGuestProcesses': ['adapters/qemu/silent-guest', 'api/host/end-orphan'],
  // These take a reason.
  [`${keeper}#end`]: [
    ...['daemon/daemon', 'daemon/admin/requests', 'engine/effects', 'engine/replicated-vm'],
    ...['engine/vm/adoption', 'engine/vm/guard', 'engine/sessions/machine-change'],
    ...['engine/sessions/passive-guest', 'engine/sessions/resync-target-steps'],
  ],
  [`${keeper}#quarantine`]: ['engine/vm/guard'],
  'api/host/end-orphan#endOrphan': ['api/host/lifecycle', 'operations/lifecycle/leaving'],
  'api/host/end-orphan#endOrphanedGuest': ['daemon/setup/guest'],
  'api/host/lifecycle#stopDaemons': ['hosts/launch', 'hosts/local-host', 'operations/lifecycle/retire'],
  'hosts/local-host#tidyHost': ['hosts/leave'],
  // These are an operator's order.
  'api/host/lifecycle#stopCluster': ['hosts/launch', 'hosts/launch-requests', 'hosts/selftest/agent'],
  'hosts/launch#takeBack': [],
  'hosts/launch#undoStart': ['hosts/launch-requests'],
};

const usesInHandlers = [
  // SIGKILL for a QEMU that has ignored the SIGTERM of an allowed end.
  'adapters/qemu/machine uses adapters/qemu/qemu-process#kill',
  // It ends no guest that it has found, or that has served.
  'hosts/launch uses hosts/launch#undoStart',
];

/** Acts that are data: log entries, disk notes, signals, and commands to QEMU or libvirt. */
const authors: readonly (readonly [pattern: RegExp, modules: readonly string[]])[] = [
  [/propose\(\s*entryKinds\.vmBoot/, ['engine/vm/boots']],
  [/\{\s*halt(: '|: state| \})/, ['engine/vm/power']],
  // An update of stopped disks marks only those that are revoked already.
  [
    /write\(\{[^}]*content: '(outdated|partial|empty)'/,
    ['engine/vm/disk-record', 'adapters/disks/disk-update'],
  ],
  // A trial's QEMU has no guest.
  [
    /'(system_powerdown|system_reset|quit|falcon-freeze)'/,
    ['adapters/qemu/qemu', 'adapters/qemu/trial-machine'],
  ],
  [/^(?=[^]*\bfindQemu\()[^]*\bsignal(Process)?\(/, ['api/host/lifecycle', 'lib/guest-processes']],
  [
    /\.run\('(destroy|shutdown|reset|reboot)'/,
    ['operations/libvirt/protect', 'operations/libvirt/shut-down', 'operations/libvirt/unprotect'],
  ],
];

const source = join(repositoryRoot, 'src');
const moduleOf = (path: string): string => relative(source, path).replace(/\.ts$/, '');
const paths = sourceFiles(['src']).filter(
  (path) => path.endsWith('.ts') && !pathMatches(path, /^src\/ui\/page\//),
);
const textOf = (path: string): string => readFileSync(join(repositoryRoot, path), 'utf8');

interface Use {
  readonly name: string;
  readonly module: string;
  /** It is in a handler of an error or of a timer. */
  readonly isInHandler: boolean;
}

function isHandler(node: ts.Node): boolean {
  if (ts.isCatchClause(node)) return true;
  const call = node.parent as ts.Node | undefined;
  if (call === undefined || !ts.isCallExpression(call) || call.expression === node) return false;
  return /(\.catch|\bsetTimeout|\bsetInterval)$/.test(call.expression.getText());
}

function findUses(): Use[] {
  const options = { module: ts.ModuleKind.NodeNext, target: ts.ScriptTarget.ESNext, strict: true, types: [] };
  const program = ts.createProgram(paths, options);
  const checker = program.getTypeChecker();
  const names = new Set(Object.keys(callers).map((name) => name.split('#')[1]));
  const uses: Use[] = [];
  const visit = (node: ts.Node): void => {
    if (ts.isImportDeclaration(node)) return;
    ts.forEachChild(node, visit);
    if (!ts.isIdentifier(node) || !names.has(node.text)) return;
    const found = checker.getSymbolAtLocation(node);
    const symbol = found && found.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(found) : found;
    const module = moduleOf(node.getSourceFile().fileName);
    for (const declaration of symbol?.declarations ?? []) {
      const name = `${moduleOf(declaration.getSourceFile().fileName)}#${node.text}`;
      if (name in callers && declaration !== node.parent)
        uses.push({ name, module, isInHandler: ts.findAncestor(node, isHandler) !== undefined });
    }
  };
  for (const path of paths) visit(program.getSourceFile(path)!);
  return uses;
}

const uses = findUses();
const sorted = (names: readonly string[]): string[] => [...new Set(names)].sort();

void t.test('only the listed modules use a function that disrupts a guest', async (t) => {
  for (const [name, allowed] of Object.entries(callers)) {
    const others = uses.filter((use) => use.name === name && !name.startsWith(`${use.module}#`));
    t.same(sorted(others.map(({ module }) => module)), sorted(allowed), name);
  }
  for (const [pattern, allowed] of authors) {
    const found = paths.filter((path) => pattern.test(readFileSync(path, 'utf8')));
    t.same(sorted(found.map(moduleOf)), sorted(allowed), String(pattern));
  }
});

void t.test('no handler of an error or a timer uses one', async (t) => {
  const found = uses.filter(({ isInHandler }) => isInHandler);
  t.same(sorted(found.map(({ module, name }) => `${module} uses ${name}`)), usesInHandlers);
});

void t.test('QEMU exits for its daemon in one place', async (t) => {
  const net = sourceFiles(['native/qemu/net']).map((path) => readFileSync(path, 'utf8'));
  t.same(net.join('').match(/\b(_?exit|abort|falcon_exit|qemu_system_\w+down_request)\((?!void)/g), [
    '_exit(',
    'exit(',
    'falcon_exit(',
  ]);
});

void t.test('units and package scripts end no guest', async (t) => {
  t.match(textOf('cluster/package/files/falcond@.service'), /^KillMode=process$/m);
  for (const path of sourceFiles(['cluster/package/files']))
    t.notMatch(
      readFileSync(path, 'utf8').replace(/^\s*(#|(\/bin\/)?echo ).*/gm, ''),
      /\b(p?kill|killall)\b|falcon (destroy|discard|reset)|falcon down(?!.* --node )|--force/,
      relative(repositoryRoot, path),
    );
});

void t.test('the manual lists every reason', async (t) => {
  const manual = textOf('docs/concepts/disruptions.md');
  const causes = [...textOf('src/guest/disruptions.ts').matchAll(/readonly cause: '([\w-]+)'/g)];
  t.ok(causes.length > 0);
  for (const cause of sorted(causes.map(([, name]) => name!))) t.match(manual, `\`${cause}\``, cause);
});
