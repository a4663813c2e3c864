/**
 * A step that changes a VM is taken under the VM's lock. The commands that the table marks as changing one get it from the
 * dispatcher. From any other command, the page and the fleet's manager, every path to such a step passes through `withLock`.
 */
import { join, relative } from 'node:path';

import t from 'tap';
import ts from 'typescript';

import { commandNames, lockingOf } from '../../src/cli/commands.js';
import { adminEffects, hostEffects, readingSteps } from '../../src/hosts/effects.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { pathMatches, sourceFiles } from '../support/sources.js';

const source = join(repositoryRoot, 'src');
const paths = sourceFiles(['src']).filter(
  (path) => path.endsWith('.ts') && !pathMatches(path, /^src\/ui\/page\//),
);
const options = { module: ts.ModuleKind.NodeNext, target: ts.ScriptTarget.ESNext, strict: true, types: [] };
const program = ts.createProgram(paths, options);
const checker = program.getTypeChecker();

/** Each is a whole change, on the one host that it concerns. That host takes the lock for it. */
const singleSteps = ['permit', 'retire'];
const changingRequests = [...Object.entries(adminEffects), ...Object.entries(hostEffects)]
  .filter(([method, effect]) => effect === 'change' && !singleSteps.includes(method))
  .map(([method]) => method);
const changingFunctions = [
  ...['restart', 'stop', 'destroy', 'switchDisks', 'changeSecret', 'configure'].map(
    (name) => `hosts/host#${name}`,
  ),
  'hosts/vm-lock#confirmLock',
];

const moduleOf = (node: ts.Node): string =>
  relative(source, node.getSourceFile().fileName).replace(/\.ts$/, '');
const nameOf = (declaration: ts.Declaration): string =>
  `${moduleOf(declaration)}#${ts.getNameOfDeclaration(declaration)?.getText()}`;

/** Functions, constants and classes of a module, and the members of classes and interfaces. */
function isUnit(node: ts.Node): boolean {
  if (ts.isVariableDeclaration(node)) return ts.isSourceFile(node.parent.parent.parent);
  return ts.isClassElement(node) || ts.isMethodSignature(node) || ts.isSourceFile(node.parent ?? node);
}

function requestIn(call: ts.CallExpression): string | undefined {
  const words = call.arguments.map((one) => (ts.isStringLiteral(one) ? one.text : ''));
  const at = words.findIndex((word) => changingRequests.includes(word));
  if (at === -1 || checker.getResolvedSignature(call)?.parameters[at]?.name !== 'method') return undefined;
  return readingSteps.includes(/\bstep: '(\w+)'/.exec(call.getText())?.[1]) ? undefined : words[at];
}

/** The units that `unit` uses and the changing steps that it takes, outside `withLock`. */
function contentOf(unit: ts.Declaration): { uses: ts.Declaration[]; steps: string[] } {
  const [uses, steps]: [ts.Declaration[], string[]] = [[], []];
  const visit = (node: ts.Node): void => {
    if (ts.isTypeNode(node) || (node !== unit && ts.isMethodDeclaration(node) && ts.isClassLike(node.parent)))
      return;
    if (ts.isCallExpression(node)) {
      if (node.expression.getText() === 'withLock') return;
      const request = requestIn(node);
      if (request !== undefined) steps.push(`the request ${request}`);
    }
    ts.forEachChild(node, visit);
    if (!ts.isIdentifier(node)) return;
    const found = ts.isShorthandPropertyAssignment(node.parent)
      ? checker.getShorthandAssignmentValueSymbol(node.parent)
      : checker.getSymbolAtLocation(node);
    const symbol = found && found.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(found) : found;
    for (const declaration of symbol?.declarations ?? []) {
      if (!declaration.getSourceFile().fileName.startsWith(source) || !isUnit(declaration)) continue;
      if (changingFunctions.includes(nameOf(declaration))) steps.push(nameOf(declaration));
      else uses.push(declaration);
    }
  };
  visit(unit);
  return { uses, steps };
}

const contents = new Map<ts.Declaration, ReturnType<typeof contentOf>>();

/** For each changing step that `roots` reach without the lock, the shortest way there. */
function unlockedSteps(roots: readonly ts.Declaration[]): string[] {
  const ways = new Map(roots.map((root) => [root, nameOf(root)]));
  const found: string[] = [];
  for (const [unit, way] of ways) {
    const { uses, steps } = contents.getOrInsertComputed(unit, contentOf);
    found.push(...steps.map((step) => `${way} > ${step}`));
    for (const next of uses) ways.getOrInsert(next, `${way} > ${nameOf(next)}`);
  }
  return found;
}

function exportsOf(pattern: RegExp): ts.Declaration[] {
  return paths
    .filter((path) => pathMatches(path, pattern))
    .flatMap((path) => checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(path)!)!))
    .flatMap(({ valueDeclaration }) => valueDeclaration ?? [])
    .flatMap((one) => (ts.isClassDeclaration(one) ? [...one.members] : [one]));
}

const commands = exportsOf(/^src\/cli\/commands\//);
const commandNamed = (name: string): ts.Declaration[] =>
  commands.filter((one) => new RegExp(`(name: |\\(\\s*)'${name}'`).test(one.getText()));

void t.test('a command that the dispatcher does not lock takes no changing step by itself', async (t) => {
  for (const name of commandNames.filter((one) => lockingOf(one) !== 'table')) {
    t.equal(commandNamed(name).length, 1, `${name} is found`);
    t.same(unlockedSteps(commandNamed(name)), [], name);
  }
});

void t.test('nor do the page and the fleet', async (t) => {
  t.same(unlockedSteps(exportsOf(/^src\/(ui|manager)\/|\/move-member\.ts$/)), []);
});

void t.test('the search finds the steps of the commands that the dispatcher locks', async (t) => {
  for (const name of commandNames.filter((one) => lockingOf(one) === 'table'))
    t.not(unlockedSteps(commandNamed(name)).length, 0, name);
});
