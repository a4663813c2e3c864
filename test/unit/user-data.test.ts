/** `falcon create` takes the user data that cloud-init loads, and no other, and only with keys that reach a user. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import t from 'tap';

import { Differences } from '../../src/import/differences.js';
import { Progress } from '../../src/lib/progress.js';
import { Scratch } from '../../src/import/scratch.js';
import { checkUserData, readUserData } from '../../src/import/user-data.js';
import { asFalconError } from '../../src/lib/errors.js';
import { temporaryDirectory } from '../support/directory.js';
import { config, key, loading, logins, mime } from '../support/user-data.js';

t.setTimeout(120_000);

const folder = temporaryDirectory(t);
const context = {
  progress: new Progress({ say: () => undefined }),
  scratch: new Scratch(join(folder, 'c')),
  differences: new Differences(),
};

/** null: it passes. */
function refusalOf(data: string | Buffer, keys: readonly string[] = []): Promise<string | null> {
  const path = join(folder, 'user-data');
  writeFileSync(path, data);
  return checkUserData(readUserData(path), keys, context).then(
    () => null,
    (error: unknown) => `${asFalconError(error).code} ${asFalconError(error).message}`,
  );
}

const template = (text: string): string => `## template: jinja\n${config(text)}`;

await t.test('what cloud-init discards is refused, and what it loads passes', async (t) => {
  const cases: typeof loading = {
    ...loading,
    'blank lines first': [`\r\n\t\r\n${config('a: [\r\n\tb]')}`, /at line 5, column 1$/],
    'no header': ['packages: [nginx]\n', /first line must be #cloud-config/],
    'no header in gzip': [gzipSync('hostname: a\n'), /first line must be #cloud-config/],
    'no MIME-Version': ['Content-Type: text/cloud-config\n\nhostname: a\n', /needs MIME-Version/],
    'a misspelt type': [mime(['text/cloudconfig', 'a: b']), /part 1 of .* type text\/cloudconfig is unknown/],
    'a type with its handler': [mime(['text/part-handler', '#part-handler'], ['text/mine', 'a']), null],
    'a script in gzip': [gzipSync('#!/bin/sh\n'), null],
    'an empty file': ['', /no content/],
    'a misspelt template': ['##template:jinja\n#cloud-config\n', /first line/],
    'a template': [template('hostname: {{ v1.local_hostname }}'), null],
    'a template with logic': [template('{% if v1.distro %}\na: b\n{% endif %}'), null],
    'a template with a tab': [template('a: {{ v1.distro }}\n\tb: c'), /not YAML: .* line 4,/],
  };
  for (const [name, [data, refusal]] of Object.entries(cases)) {
    const answer = await refusalOf(data);
    if (refusal === null) t.equal(answer, null, name);
    else t.match([answer, answer], [/^USAGE .*cloud-init would ignore/, refusal], name);
  }
});

await t.test('--ssh-key reaches a user, or is refused', async (t) => {
  const cases: typeof logins = {
    ...logins,
    'a list of URLs': ['#include\nfile:///etc/more\n', /only the guest can tell/],
    'users that logic chooses': [
      template('{% if a %}\nusers: [admin]\n{% endif %}'),
      /only the guest can tell/,
    ],
    'logic for other settings': [template('{% if a %}\npackages: [git]\n{% endif %}'), null],
    'a template without the default user': [template('users:\n- name: {{ v1.distro }}'), /- default/],
    'no ssh module': [config('cloud_init_modules: [users-groups]'), /lack ssh/],
    'no module for users': [config('cloud_init_modules: [[ssh, always]]'), /lack users_groups/],
    'both modules': [config('cloud_init_modules: [users-groups, ssh]'), null],
  };
  for (const [name, [data, refusal]] of Object.entries(cases)) {
    const answer = await refusalOf(data, [key]);
    if (refusal === null) t.equal(answer, null, name);
    else t.match([answer, answer], [/^USAGE .*--ssh-key does not go with/, refusal], name);
  }
  t.equal(await refusalOf(config('users: [admin]')), null, 'without a key the users are not judged');
});
