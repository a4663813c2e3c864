/**
 * Whether the keys of `--ssh-key` reach a user. cloud-init gives them to the image's default user, and user data can keep that
 * from happening. The rules are those of its modules `users_groups` and `ssh`.
 */
import { publicKeyOf } from './cloud-init-input.js';
import { isMapping, mergedSettings, type Settings, type UserDataPart } from './user-data-merge.js';

export const loginSettings = [
  ...['users', 'user', 'groups', 'ssh_authorized_keys', 'allow_public_ssh_keys', 'disable_root'],
  ...['cloud_init_modules', 'cloud_config_modules', 'cloud_final_modules'],
] as const;

const ownKeys = 'or list the key in the user data under ssh_authorized_keys, and omit --ssh-key';

/** With the remedy; null: each of `sshKeys` reaches a user. */
export function whyNoLogin(parts: readonly UserDataPart[], sshKeys: readonly string[]): string | null {
  if (sshKeys.length === 0) return null;
  if (parts.some(isOpaque))
    return `only the guest can tell whether it keeps the default user, who gets the key; give the users without #include, a patch or template logic, ${ownKeys}`;
  const settings = mergedSettings(parts);
  const broken = brokenSetting(settings);
  if (broken !== null) return `cloud-init installs no key, since it fails on the value of ${broken}`;
  const users = entriesOf('users' in settings ? settings['users'] : ['default']);
  const listed = users.flatMap((user) => (isMapping(user) ? keysOf(user) : []));
  if (sshKeys.every((key) => listed.includes(publicKeyOf(key)))) return null;
  if (!runsModule(settings, 'ssh')) return 'its cloud_init_modules lack ssh, which installs the key';
  if (
    isOff(settings['allow_public_ssh_keys']) &&
    !sshKeys.every((key) => keysOf(settings).includes(publicKeyOf(key)))
  )
    return `allow_public_ssh_keys is off; remove that, ${ownKeys}`;
  if (isOff(settings['disable_root'])) return null;
  if (!runsModule(settings, 'users_groups'))
    return 'its cloud_init_modules lack users_groups, which creates the default user';
  const { user } = settings;
  const hasOwnDefault = (typeof user === 'string' || isMapping(user)) && Object.keys(user).length > 0;
  if (hasOwnDefault || users.some(isDefault)) return null;
  return `the key is for the image's default user, and users does not list that; add "- default" to users, ${ownKeys}`;
}

function isOpaque({ type, mentions = [] }: UserDataPart): boolean {
  const deciding = ['users', 'allow_public_ssh_keys', 'cloud_init_modules'];
  return /include|jsonp/.test(type) || mentions.some((key) => deciding.includes(key));
}

function isOn(value: unknown): boolean {
  return /^(true|1|on|yes)$/i.test(String(value).trim());
}

/** For a setting that is on unless it is given. */
function isOff(value: unknown): boolean {
  return value !== undefined && !isOn(value);
}

/** Such a value makes the module fail before it installs a key. An empty `name:` in YAML is null. */
function brokenSetting({ users, groups, ssh_authorized_keys: keys }: Settings): string | null {
  const isText = (value: unknown): boolean => typeof value === 'string';
  const isCompound = (value: unknown): boolean =>
    isText(value) || (typeof value === 'object' && value !== null);
  const isGroup = (group: unknown): boolean =>
    isMapping(group)
      ? Object.values(group).every((members) => isText(members) || Array.isArray(members))
      : isText(group);
  if (Array.isArray(users) && !users.every(isCompound)) return 'users';
  if (isMapping(users) && Object.values(users).some((one) => one === null || Array.isArray(one)))
    return 'users';
  if (groups !== undefined && !(Array.isArray(groups) ? groups.every(isGroup) : isGroup(groups)))
    return 'groups';
  if (keys !== undefined && !(Array.isArray(keys) ? keys.every(isText) : isCompound(keys)))
    return 'ssh_authorized_keys';
  return null;
}

/** Names and mappings. `users` may also be a text with commas, or a mapping by name. */
function entriesOf(users: unknown): unknown[] {
  if (isMapping(users))
    return Object.entries(users).flatMap(([name, one]): unknown[] =>
      isMapping(one) ? [{ ...one, name }] : isOn(one) ? [name] : [],
    );
  return [users]
    .flat(2)
    .flatMap((one): unknown[] =>
      typeof one === 'string' ? one.split(',').map((name) => name.trim()) : [one],
    );
}

function isDefault(user: unknown): boolean {
  return (isMapping(user) ? (user['name'] ?? 'default') : user) === 'default';
}

function keysOf(owner: Settings): (string | undefined)[] {
  return [owner['ssh_authorized_keys'] ?? owner['ssh-authorized-keys'] ?? []]
    .flat()
    .map((key) => (typeof key === 'string' ? publicKeyOf(key) : undefined));
}

/** The images have both modules in their first stage. An entry is a name, or a list or mapping with one. */
function runsModule(settings: Settings, module: string): boolean {
  if (!('cloud_init_modules' in settings)) return true;
  return ['init', 'config', 'final']
    .flatMap((stage) => [settings[`cloud_${stage}_modules`]].flat(2))
    .map((entry) => String(isMapping(entry) ? entry['name'] : entry))
    .some((name) => name.replaceAll('-', '_').replace(/^cc_/, '') === module);
}
