/** Faults that the test addon can plant in a data plane (native/plane/plane_types.h). */
import { loadTestAddon } from '../support/test-addon.js';
import { exchange } from './exchange.js';
import type { NativeSimulation } from './native-simulation.js';

/** Simulations that are made before the returned function is called have the fault. */
export function plantInPlane(
  fault: 'trustsInput' | 'dropsCutInput' | 'ignoresFlushes' | 'ignoresBackupsPages',
): () => void {
  return exchange(
    loadTestAddon(),
    'Simulation',
    (Simulation) =>
      new Proxy(Simulation, {
        construct(_, [members, seed]: [number, number]) {
          const sim = new Simulation(members, seed) as NativeSimulation;
          const start = sim.start.bind(sim);
          const value: typeof start = (node, options) => start(node, { ...options, [fault]: true });
          return Object.defineProperty(sim, 'start', { value });
        },
      }),
  );
}
