/**
 * The USB redirections that virt-install gives every SPICE guest. Falcon's QEMU has none, so a live move unplugs them. An idle one
 * is an empty port to the guest, which therefore notices nothing.
 */
import { attributeOf, DomainXml, remove, textOf } from '../../adapters/libvirt/domain-xml.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { quoted } from '../../lib/shell.js';
import { waitUntil } from '../../lib/time.js';
import type { Findings } from '../create/findings.js';
import type { Output } from '../output.js';

export interface Redirection {
  readonly alias: string;
  /** Its element, by which it is plugged in again. */
  readonly xml: string;
}

/** `given`: by `--unplug-usb`. A function asks the operator. null: there is no consent, and nobody to ask. */
export type UnplugConsent = 'given' | ((question: string) => Promise<boolean>) | null;

function redirectionsOf(live: DomainXml): Redirection[] {
  return live.devices('redirdev').map((device) => ({
    alias: attributeOf(device, 'alias', 'name') ?? '',
    xml: textOf(device),
  }));
}

function named(redirections: readonly Redirection[]): string {
  const aliases = listed(redirections.map(({ alias }) => alias));
  return `the USB redirection${redirections.length === 1 ? '' : 's'} ${aliases}`;
}

/** QEMU attaches a redirection to its port only while a client provides a device. */
async function isInUse(domain: Pick<Domain, 'execute'>, { alias }: Redirection): Promise<boolean> {
  const path = `/machine/peripheral/${alias}`;
  return (await domain.execute('qom-get', { path, property: 'attached' })) === true;
}

/** Removes them from `live`, and returns those that the move will unplug. The domain is not changed. */
export async function planUnplugging(
  domain: Pick<Domain, 'execute'>,
  live: DomainXml,
  consent: UnplugConsent,
  { obstacles }: Findings,
): Promise<Redirection[]> {
  const name = quoted(live.find('name')?.textContent ?? '');
  const planned: Redirection[] = [];
  for (const one of redirectionsOf(live)) {
    if (await isInUse(domain, one))
      obstacles.push({
        what: `${named([one])} is in use, and the guest would lose its device`,
        remedy: 'release the device in the guest, and disconnect it in the SPICE client',
      });
    else if (consent === null)
      obstacles.push({
        what: `${named([one])} must be unplugged, with --unplug-usb or by hand`,
        remedy: `virsh detach-device-alias ${name} ${quoted(one.alias)} --live`,
      });
    else planned.push(one);
  }
  for (const device of live.devices('redirdev')) remove(device);
  return planned;
}

/** A domain's XML as it will be after the unplugging. */
export function withoutRedirections(text: string): string {
  const xml = new DomainXml(text);
  const devices = xml.devices('redirdev');
  for (const device of devices) remove(device);
  return devices.length === 0 ? text : xml.toString();
}

export function unpluggingLines(planned: readonly Redirection[]): string[] {
  return planned.length === 0 ? [] : [`unplug: ${named(planned)}, not in use`];
}

/** Errors: MIGRATION_REFUSED if the operator declines. */
export async function confirmUnplugging(
  planned: readonly Redirection[],
  consent: UnplugConsent,
): Promise<void> {
  if (planned.length === 0 || consent === 'given') return;
  if ((await consent?.(`Falcon cannot redirect USB devices. Unplug ${named(planned)}?`)) !== true)
    throw new FalconError('MIGRATION_REFUSED', `${named(planned)} must be unplugged; nothing was changed`);
}

async function pluggedOf(domain: Pick<Domain, 'xml'>, all: readonly Redirection[]): Promise<Redirection[]> {
  const present = redirectionsOf(new DomainXml(await domain.xml('live')));
  return all.filter(({ alias }) => present.some((one) => one.alias === alias));
}

/** From the running guest only: the definition keeps them. Errors: MIGRATION_FAILED, LIBVIRT_FAILED, QMP_FAILED. */
export async function unplug(
  domain: Pick<Domain, 'execute' | 'run' | 'xml'>,
  planned: readonly Redirection[],
): Promise<void> {
  if (planned.length === 0) return;
  const plugged = await pluggedOf(domain, planned);
  // Copying the disks can take hours, in which somebody may have connected a device.
  for (const one of plugged)
    if (await isInUse(domain, one))
      throw new FalconError('MIGRATION_FAILED', `${named([one])} is in use now`);
  for (const { alias } of plugged) await domain.run('detach-device-alias', '--alias', alias, '--live');
  // That command does not wait for the removal.
  const areGone = async (): Promise<boolean> => (await pluggedOf(domain, plugged)).length === 0;
  if (!(await waitUntil(areGone, { timeoutMs: bounds.libvirtRequestMs, everyMs: bounds.pollMs })))
    throw new FalconError('MIGRATION_FAILED', `libvirt has not removed ${named(plugged)}`);
}

/** After a failed move. It never throws, since the guest runs without them too. */
export async function plugBack(
  domain: Domain,
  planned: readonly Redirection[],
  { say }: Output,
): Promise<void> {
  if (planned.length === 0) return;
  try {
    const plugged = await pluggedOf(domain, planned);
    for (const one of planned) if (!plugged.includes(one)) await domain.attach(one.xml);
  } catch (error) {
    say(`warning: the domain lacks ${named(planned)} until its next start: ${messageOf(error)}`);
  }
}
