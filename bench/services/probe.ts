/** The benchmark's own client, for what the load generators cannot do. */
import { RemoteProgram } from '../../cluster/demo/remote-client.js';
import type { Service } from './catalog.js';
import type { ClientSite } from './tools.js';

/**
 * `ready` waits until the service responds.
 * `hold N` opens N idle connections, once, and returns how many are still open.
 * `gap` waits for the next response on a busy connection, and returns the longest silence since the last `gap`, in ms.
 * `pace N` does the same, and limits that connection to N requests a second.
 */
export type Probe = RemoteProgram<'ready' | `${'hold' | 'pace'} ${number}` | 'gap', number>;

export async function withProbe<T>(
  site: ClientSite,
  service: Service,
  use: (probe: Probe) => Promise<T>,
): Promise<T> {
  const program = new URL('probe-main.js', import.meta.url).href;
  const probe: Probe = await RemoteProgram.begin(site.netns, program, [service.name, `${service.port}`]);
  try {
    return await use(probe);
  } finally {
    await probe.stop();
  }
}
