/** falcond with a planted fault: its output waits for no backup, while it reports the VM as protected. */
import { NativePlane } from '../../src/adapters/addon/native-plane.js';
import { exchange } from '../sim/exchange.js';

exchange(
  NativePlane.prototype,
  'releaseOutput',
  (release) =>
    function (this: NativePlane, view, rule, alone, relied) {
      const coveringAll = relied.map((one) => ({ ...one, covered: Number.MAX_SAFE_INTEGER }));
      release.call(this, view, rule, alone, coveringAll);
    },
);

await import('../../src/daemon/main.js');
