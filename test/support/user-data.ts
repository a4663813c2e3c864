/** User data, with what cloud-init makes of it. test/long/lifecycle/cloud-image.test.ts compares that with the real cloud-init. */
import { gzipSync } from 'node:zlib';

/** By name: the data, and why `falcon create` refuses it; null: it passes. */
type Cases = Readonly<Record<string, readonly [data: string | Buffer, refusal: RegExp | null]>>;

export const key = `ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI${'A'.repeat(43)} ann`;

export const config = (yaml: string): string => `#cloud-config\n${yaml}\n`;

/** A part's `type` may be followed by further headers. */
export function mime(...parts: readonly (readonly [type: string, content: string])[]): string {
  const body = parts.map(([type, content]) => `--cut\nContent-Type: ${type}\n\n${content}\n`).join('');
  return `Content-Type: multipart/mixed; boundary="cut"\nMIME-Version: 1.0\n\n${body}--cut--\n`;
}

const packed = (text: string): readonly [string, string] => [
  'application/x-gzip\nContent-Transfer-Encoding: base64',
  gzipSync(text).toString('base64'),
];

export const loading: Cases = {
  'a quoted command on two lines': [config('runcmd:\n  - "apt-get install -y nginx\n  git"'), null],
  'equal keys': [config('a: 1\na: 2'), null],
  "Python's tag for text": [config('a: !!python/unicode b'), null],
  'a MIME message': [
    mime(['text/cloud-config', 'a: b'], ['text/plain', '#!/bin/sh'], packed(config('c: d'))),
    null,
  ],
  'an archive': [
    '#cloud-config-archive\n- "a: b"\n- {type: text/x-shellscript, content: "#!/bin/sh"}\n',
    null,
  ],
  'a blank line with a tab': [config('runcmd:\n  - date\n\t\n  - uptime'), /not YAML: .* line 4, column 1/],
  'a question mark in brackets': [config('runcmd:\n  - [ wget, /get?file=1 ]'), /not YAML/],
  'an alias without its anchor': [config('a: *b'), /undefined alias/],
  'an unknown tag': [config('a: !Ref b'), /constructor for the tag/],
  'a list as a key': [config('[a]: b'), /unhashable key/],
  'an impossible date': [config('expiredate: 2030-13-01'), /month must be/],
  'a control character': [config('a: "\x1b[1m"'), /unacceptable character/],
  'two documents': [config('a: b\n---\nc: d'), /single document/],
  'a list': [config('- nginx'), /not a mapping/],
  'an unknown merger': [config('merge_how: append'), /merge_how or Merge-Type must be/],
  'an accent in a plain part': [mime(['text/cloud-config', 'a: é']), /needs Base64/],
  'bad YAML in gzip': [gzipSync(config('a: [')), /not YAML/],
  'bad YAML in a part': [mime(['text/plain', '#!/bin/sh'], ['text/cloud-config', 'a: [']), /part 2 of/],
  'bad YAML in a packed part': [mime(packed(config('a: ['))), /part 1 of/],
  'bad YAML in an archive': ['#cloud-config-archive\n- "a: ["\n', /entry 1 of/],
};

const part = (yaml: string, header = ''): readonly [string, string] => [`text/cloud-config${header}`, yaml];
const appending = 'list(append)+dict(no_replace,recurse_list)+str()';
const noDefault = /add "- default" to users/;

export const logins: Cases = {
  'no users': [config('packages: [git]'), null],
  'the default user and another': [config('users:\n- default\n- name: admin'), null],
  'users as text': [config('users: admin,default'), null],
  'users as a mapping': [config('users: {default: true, admin: {shell: /bin/sh}}'), null],
  'another default user': [config('user: {name: admin}\nusers: [guest]'), null],
  'root may log in': [config('users: [admin]\ndisable_root: false'), null],
  'a user has the same key': [config(`users:\n- name: admin\n  ssh_authorized_keys: ["${key}@home"]`), null],
  'a later part appends': [
    mime(part('users: [default]'), part(`merge_how: ${appending}\nusers: [admin]`)),
    null,
  ],
  'its header says so': [
    mime(part('users: [default]'), part('users: [admin]', `\nMerge-Type: ${appending}`)),
    null,
  ],
  'its list of mergers says so': [
    mime(
      part('users: [admin]'),
      part(
        'merge_how: [{name: list, settings: [append]}, {name: dict, settings: [recurse_list]}]\nusers: [default]',
      ),
    ),
    null,
  ],
  'another user alone': [config('users:\n- name: admin\n  groups: sudo'), noDefault],
  "the default user's name": [config('users: [debian]'), noDefault],
  'an empty list of users': [config('users: []'), noDefault],
  'users without a value': [config('users:'), noDefault],
  'users from an alias': [config('a: &a {users: [admin]}\n<<: *a'), noDefault],
  'users in gzip': [gzipSync(config('users: [admin]')), noDefault],
  'a later part replaces': [mime(part('users: [default]'), part('users: [admin]')), noDefault],
  'an earlier part stays': [
    mime(part('users: [admin]'), part('merge_how: dict(no_replace)\nusers: [default]')),
    noDefault,
  ],
  'keys are turned off': [config('allow_public_ssh_keys: no'), /allow_public_ssh_keys is off/],
  'an empty user': [config('users:\n- default\n-'), /value of users/],
  'groups without a value': [config('groups:'), /value of groups/],
  'a group without members': [config('groups: {admin: }'), /value of groups/],
  'keys without a value': [config('ssh_authorized_keys:'), /value of ssh_authorized_keys/],
};
