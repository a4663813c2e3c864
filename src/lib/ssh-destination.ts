/** How a host is reached by ssh: `[USER@]HOST[:PORT]`. An IPv6 address needs brackets if a port follows. */
import { isIPv6 } from 'node:net';

export interface SshDestination {
  /** `[USER@]HOST`, as ssh takes it. It never begins with a hyphen, which would make it an option. */
  readonly login: string;
  /** null: ssh's configuration decides. */
  readonly port: number | null;
}

const portMax = 65_535;

/** null: malformed. */
export function parseDestination(text: string): SshDestination | null {
  const [, user = '', rest = ''] = /^(\w[\w.-]*@)?(.*)$/.exec(text) ?? [];
  if (isIPv6(rest)) return { login: text, port: null };
  const [, name, address = '', port] = /^(?:(\w[\w.-]*)|\[(.+)\])(?::([1-9]\d*))?$/.exec(rest) ?? [];
  if ((name === undefined && !isIPv6(address)) || Number(port) > portMax) return null;
  return { login: `${user}${name ?? address}`, port: port === undefined ? null : Number(port) };
}
