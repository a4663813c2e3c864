/** The BMC client of a host, by its URL. */
import type { HostRecord } from '../fleet/types.js';
import { FalconError } from '../lib/errors.js';
import { IpmiPower } from './ipmi.js';
import type { PowerControl } from './providers.js';
import { RedfishPower } from './redfish.js';
import { unseal } from './seal.js';
import { SimulatedPower } from './simulator.js';

/** Errors: REQUEST_INVALID, SECRET_WRONG. */
export function controlOf(secret: Uint8Array, host: HostRecord): PowerControl {
  const url = powerUrl(host.power ?? '');
  const password = host.password === null ? '' : unseal(secret, host.password);
  if (url.protocol === 'ipmi:') return new IpmiPower(url, password);
  return url.protocol === 'redfish:' ? new RedfishPower(url, password) : new SimulatedPower(host);
}

/** Errors: REQUEST_INVALID. */
export function powerUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || !['ipmi:', 'redfish:', 'simulator:'].includes(url.protocol))
    throw new FalconError(
      'REQUEST_INVALID',
      `a BMC's URL is ipmi://USER@ADDRESS or redfish://USER@ADDRESS, not ${url === null ? 'that' : `${url.protocol}//`}`,
    );
  if (url.password !== '')
    throw new FalconError('REQUEST_INVALID', "a BMC's password must not be in its URL, which others can see");
  return url;
}

/** For a host that is being added: stricter than for URLs that are stored already. Errors: REQUEST_INVALID. */
export function checkPowerUrl(text: string): void {
  const { protocol, host, searchParams } = powerUrl(text);
  if (protocol !== 'simulator:' && !URL.canParse(`https://${host}`))
    throw new FalconError('REQUEST_INVALID', 'the URL of the BMC has no valid address');
  if (!/^\d{1,2}$/.test(searchParams.get('cipher') ?? '3'))
    throw new FalconError('REQUEST_INVALID', 'cipher must be the number of an IPMI cipher suite, such as 17');
  if (!/^(operator|administrator)$/i.test(searchParams.get('privilege') ?? 'operator'))
    throw new FalconError('REQUEST_INVALID', 'privilege must be operator or administrator');
}
