import { readFileSync } from 'node:fs';

import tseslint from 'typescript-eslint';

const dom = readFileSync(new URL('node_modules/typescript/lib/lib.dom.d.ts', import.meta.url), 'utf8');
/** Such as `name`, `status`, `event` and `close`. */
const browserOnlyGlobals = [...new Set(dom.match(/(?<=^declare (?:var|const|function) )[a-z]\w*/gm))].filter(
  (name) => !(name in globalThis),
);

/** Forbids `selector` as, and within, the pattern of tap's loose assertions. */
function inPattern(selector, message, assertions = 'match|resolveMatch|has|hasStrict') {
  const pattern = `CallExpression[callee.object.name='t'][callee.property.name=/^(${assertions})$/] > .arguments:nth-child(2)`;
  const parts = ':matches(ObjectExpression, ArrayExpression)';
  return [
    `${pattern}:matches(${selector})`,
    `${pattern}${parts} :matches(Property, ArrayExpression) > ${selector}`,
    `${pattern}${parts} > ${selector}`,
  ].map((one) => ({ selector: one, message }));
}

const restricted = [
  { selector: 'ExportDefaultDeclaration', message: 'Exports have names.' },
  { selector: 'TSEnumDeclaration', message: 'Use a tagged union or an `as const` table.' },
  ...inPattern('ArrayExpression[elements.length=0]', '[] matches any array. Use { length: 0 }.'),
  ...inPattern(
    'Literal:matches([value=/^PROTECTED/], [regex.pattern=/^PROTECTED/])',
    'That matches UNPROTECTED too. Anchor a regular expression.',
    'match|resolveMatch',
  ),
];

const wholeZod = {
  selector: 'ImportDeclaration[importKind="value"][source.value="zod"] > ImportSpecifier[imported.name="z"]',
  message: 'That puts all of zod and its locales into the bundles. Use `import * as z`.',
};

const release =
  'CallExpression:matches([callee.name=/^(closeSync|rmSync|clearTimeout|clearInterval)$/], [callee.property.name=/^(close|destroy|dispose|kill|release|remove|removeEventListener)$/])';
const releaseInFinally = {
  selector: `TryStatement > .finalizer > :last-child:not(IfStatement) ${release}:not(.finalizer :function *)`,
  message: 'Declare it with `using`, or with `onExit`.',
};

export default tseslint.config(
  { ignores: ['dist/', 'build/', 'node_modules/', '.tap/'] },
  {
    files: ['src/**/*.ts', 'test/**/*.ts', 'bench/**/*.ts', 'cluster/**/*.ts', 'tools/**/*.ts'],
    extends: [...tseslint.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: {
      '@typescript-eslint/no-floating-promises': 'error',
      '@typescript-eslint/no-misused-promises': 'error',
      '@typescript-eslint/switch-exhaustiveness-check': [
        'error',
        { considerDefaultExhaustiveForUnions: true },
      ],
      'no-duplicate-imports': 'error',
      '@typescript-eslint/consistent-type-imports': ['error', { fixStyle: 'inline-type-imports' }],
      '@typescript-eslint/no-import-type-side-effects': 'error',
      '@typescript-eslint/no-unused-vars': ['error', { ignoreUsingDeclarations: true }],
      '@typescript-eslint/explicit-module-boundary-types': 'error',
      '@typescript-eslint/restrict-template-expressions': [
        'error',
        { allowNumber: true, allowBoolean: true, allowNullish: true },
      ],
      'no-restricted-syntax': ['error', ...restricted],
    },
  },
  {
    files: ['src/**/*.ts'],
    rules: { 'no-restricted-syntax': ['error', ...restricted, releaseInFinally, wholeZod] },
  },
  {
    // The page brings the DOM's declarations into the one TypeScript project, where they would hide a missing variable.
    files: ['src/**/*.ts', 'test/**/*.ts', 'bench/**/*.ts', 'cluster/**/*.ts', 'tools/**/*.ts'],
    ignores: ['src/ui/page/**'],
    rules: { 'no-restricted-globals': ['error', ...browserOnlyGlobals] },
  },
  {
    files: ['src/ui/page/**/*.ts'],
    rules: {
      'no-restricted-globals': ['error', 'Buffer', 'global', 'process', 'setImmediate'],
      '@typescript-eslint/no-restricted-imports': [
        'error',
        { patterns: [{ regex: '^(?!\\./)', allowTypeImports: true, message: 'The page has no bundler.' }] },
      ],
    },
  },
  {
    // A subtest is a promise that its parent waits for.
    files: ['test/**/*.ts'],
    rules: {
      '@typescript-eslint/no-floating-promises': [
        'error',
        {
          allowForKnownSafePromises: [
            { from: 'package', name: 'PromiseWithSubtest', package: '@tapjs/core' },
          ],
        },
      ],
      '@typescript-eslint/require-await': 'off',
    },
  },
);
