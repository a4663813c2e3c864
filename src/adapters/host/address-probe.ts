/** Checks with an ARP probe (RFC 5227) whether an address is already in use on a network. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

import { FalconError, messageOf } from '../../lib/errors.js';

const questions = '2';
const secondsMax = '3';

/** The MAC address that answers for it; null: none does. `device`: joined to the network. Errors: TAP_OPEN if nothing can be asked there. */
export async function holderOf(device: string, address: string): Promise<string | null> {
  const words = ['-D', '-f', '-c', questions, '-w', secondsMax, '-I', device, address];
  try {
    await promisify(execFile)('arping', words);
    return null;
  } catch (error) {
    const { stdout = '' } = error as { readonly stdout?: string };
    const mac = /\[([0-9A-F:]{17})\]/i.exec(stdout)?.[1];
    if (mac !== undefined) return mac.toLowerCase();
    throw new FalconError('TAP_OPEN', `${device}: ${messageOf(error)}`, { cause: error });
  }
}
