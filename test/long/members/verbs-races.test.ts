/** No wake-up is lost over verbs, in a million races between a sleep and a write, or as many as fit. */
import { program, testInBed } from '../../softroce/programs.js';

await testInBed([
  // Of one device to itself, the way on which a race takes half as long: no bridge between them.
  {
    title: 'on one device',
    command: `FALCON_RDMA_DEVICES=1 FALCON_WAKE_RACES=960000 FALCON_WAKE_SECONDS=85 ${program('fabric_verbs_test')} no_wake`,
  },
  // On one machine, a sleep is known to the peer before the next instruction. Only on a long wire do it and a
  // write pass each other.
  {
    title: 'half a millisecond apart, and one packet in a hundred is lost',
    command:
      'for host in h1 h2 h3; do tc qdisc replace dev $host root netem delay 500us loss 1% || exit 9; done; ' +
      `FALCON_LOSES_PACKETS=1 FALCON_WAKE_RACES=10000 ${program('fabric_verbs_test')} no_wake`,
  },
]);
