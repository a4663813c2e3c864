/** Power by IPMI: `ipmi://USER@ADDRESS[:PORT][?cipher=17][&privilege=operator]`, carried out by ipmitool. The password goes through its environment. */
import { execFile } from 'node:child_process';

import type { Power } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { TransientError, UnconfirmedError } from './bmc-retry.js';
import type { PowerControl } from './providers.js';

const defaultPort = '623';
/** Older BMCs have only the first, OpenBMC only the second. ipmitool's own discovery stalls on BMCs that ignore its query. */
const defaultCiphers = ['3', '17'];

// What ipmitool -v prints.
const noSession = /Unable to establish .*session/;
const handshakeFailed = /(?:Error|Timeout) in open session response.*|RAKP \d message indicates an error.*/;
const wrongCredentials = /RAKP 2 HMAC is invalid|unauthorized name/;
const privilegeRefused = /Set Session Privilege Level to \w+ failed: (?!Node busy).*|unauthorized role.*/;
const commandRefused = /[GS]et Chassis Power .* failed: .*/;

interface Run {
  readonly succeeded: boolean;
  readonly out: string;
  readonly err: string;
}

export class IpmiPower implements PowerControl {
  private readonly words: readonly string[];
  private readonly password: string;
  private ciphers: readonly string[];
  private responseMs: number = bounds.ipmiResponseMs;

  constructor(url: URL, password: string) {
    const cipher = url.searchParams.get('cipher');
    const privilege = url.searchParams.get('privilege') ?? 'administrator';
    this.ciphers = cipher === null ? defaultCiphers : [cipher];
    this.words = [
      // Only with -v does a wrong password differ from a lost datagram.
      ...['-v', '-I', 'lanplus', '-R', String(bounds.ipmiTransmissions), '-E'],
      ...['-H', url.hostname.replace(/^\[(.*)\]$/, '$1'), '-p', url.port || defaultPort],
      ...['-U', decodeURIComponent(url.username), '-L', privilege.toUpperCase()],
    ];
    this.password = password;
  }

  async status(signal: AbortSignal): Promise<Power> {
    const said = await this.command('status', signal);
    if (/^Chassis Power is off$/m.test(said)) return 'off';
    return /^Chassis Power is on$/m.test(said) ? 'on' : 'unknown';
  }

  async off(signal: AbortSignal): Promise<void> {
    await this.command('off', signal);
  }

  async reset(signal: AbortSignal): Promise<void> {
    // Otherwise a timeout at an unreachable BMC would pass for a reset that may have happened.
    await this.status(signal);
    await this.command('reset', signal);
  }

  private async command(verb: string, signal: AbortSignal): Promise<string> {
    let printed = '';
    for (const cipher of this.ciphers) {
      const { succeeded, out, err } = await this.run(verb, cipher, signal);
      if (succeeded) {
        this.ciphers = [cipher];
        return out;
      }
      printed = err;
      if (
        !noSession.test(err) ||
        !handshakeFailed.test(err) ||
        wrongCredentials.test(err) ||
        privilegeRefused.test(err)
      )
        break;
    }
    // ipmitool does not extend its timeout during the handshake.
    this.responseMs = bounds.ipmiSlowResponseMs;
    throw failureOf(verb, printed);
  }

  private run(verb: string, cipher: string, signal: AbortSignal): Promise<Run> {
    signal.throwIfAborted();
    const env = { PATH: process.env['PATH'] ?? '', IPMI_PASSWORD: this.password };
    const words = [
      ...this.words,
      '-N',
      String(this.responseMs / 1000),
      '-C',
      cipher,
      'chassis',
      'power',
      verb,
    ];
    return new Promise((resolve, reject) => {
      execFile('ipmitool', words, { env, signal }, (error, out, err) => {
        if (error?.code === 'ENOENT') reject(new Error('ipmitool is not installed'));
        else resolve({ succeeded: error === null, out, err });
      });
    });
  }
}

function failureOf(verb: string, printed: string): Error {
  if (wrongCredentials.test(printed)) return new Error('wrong user or password');
  const privilege = privilegeRefused.exec(printed);
  if (privilege !== null) return new Error(`${privilege[0]}; try ?privilege=operator`);
  const refusal = commandRefused.exec(printed);
  if (refusal !== null) return new TransientError(refusal[0]);
  const session = noSession.exec(printed);
  if (session !== null) return new TransientError((handshakeFailed.exec(printed) ?? session)[0]);
  const message =
    /^(?:Error:|Unable|Invalid (?!completion code)).*/m.exec(printed)?.[0] ?? 'no answer in time';
  return verb === 'status' ? new TransientError(message) : new UnconfirmedError(message);
}
