/** Which part of a daemon answers which admin request. */
import { eventsFrom } from '../../api/admin/events.js';
import type { AdminHandlers } from '../../api/admin/server.js';
import { loadCluster } from '../../api/directory/cluster.js';
import { acceptedSecrets, secretDigest } from '../../api/directory/secret.js';
import { bounds } from '../../lib/bounds.js';
import { askAgent } from './agent-request.js';
import { allowMigration } from './allow-migration.js';
import { audit } from './audit.js';
import { archiveHandlers } from '../archive/requests.js';
import { scrubHandlers } from './disk-check.js';
import { growDisk } from './disk-growth.js';
import {
  changeMedium,
  checkMedium,
  hotPlug,
  machineStatus,
  probeDevice,
  releaseMedium,
} from './machine-requests.js';
import { replaceMember } from './member-replace.js';
import { memberHandlers } from './member-requests.js';
import type { Parts } from '../parts.js';
import {
  boot,
  changeSafety,
  discardGuest,
  dumpGuest,
  power,
  sync,
  transferLeader,
  verify,
} from './requests.js';
import { latenciesOf } from '../observe/latencies.js';
import { restartVm } from './restart-vm.js';
import { reshape } from './reshape.js';
import { divergenceReport, replicaStatus } from '../observe/status.js';
import { report } from '../observe/watch.js';

export function adminHandlers(parts: Parts, shutDown: () => void): AdminHandlers {
  const { engine, plane, shapes, journal, names, manager, sources, now } = parts;
  const { cluster, node, paths, running } = parts.stored;
  const { guest, qemu = null } = parts.vm;
  return {
    status: () => ({ ...replicaStatus(sources()), shape: shapes.status, machine: machineStatus(parts) }),
    verdict: () => parts.relay.ask(),
    agent: (params) => askAgent({ vm: engine.vm, agent: () => qemu?.agent ?? null }, params),
    shutdown: () => {
      shutDown();
      return { stopping: true, keepsMemory: false };
    },
    latencies: () => latenciesOf(plane.progress()),
    divergence: () => divergenceReport(sources()),
    'transfer-leader': (params) => transferLeader(cluster, engine, params),
    sync: (params) => sync(cluster, engine, params),
    verify: (params) => verify(cluster, node, engine, params),
    audit: (params) => audit(engine, qemu, params),
    boot: (params) => boot(cluster, engine, params),
    power: (params) => power(engine, params),
    'restart-vm': (params) => restartVm(engine, params, now()),
    'allow-migration': (params) => allowMigration(running.current, engine, qemu, params),
    reserve: () => ({ reserved: engine.vm.guest.reserve(bounds.backupKeepMs) }),
    'keep-disks': () => ({ kept: engine.vm.guest.reserve(bounds.backupKeepMs) }),
    'grow-disk': (params) => growDisk({ cluster, running, node, engine, qemu }, params),
    reshape: (params) =>
      reshape({ ...cluster, config: running.current }, node.name, engine, shapes.paths, params),
    'check-medium': (params) => checkMedium(parts, params),
    'change-medium': (params) => changeMedium(parts, params),
    'release-medium': (params) => releaseMedium(parts, params),
    'hot-plug': (params) => hotPlug(parts, params),
    'probe-device': (params) => probeDevice(parts, params),
    events: ({ from }) => eventsFrom(journal.read(), from),
    report: (params) => {
      report(engine, params, now());
      return {};
    },
    dump: (params) => dumpGuest(engine, guest, params),
    discard: (params) => discardGuest(engine, params, now()),
    config: () => running.current,
    'reload-peers': async () => {
      const { config, secret } = loadCluster(cluster.directory);
      parts.bootstrap?.setSecrets(secret, acceptedSecrets(cluster.directory));
      await parts.members.readdress(config);
      return {};
    },
    secret: () => ({ digest: secretDigest(cluster.secret) }),
    depart: async ({ reason }) => {
      const { ready, text } = await parts.departure.ask(reason);
      return { ready, text: names.in(text) };
    },
    'change-safety': (params) => changeSafety(running, engine, params),
    member: (params) => replaceMember({ running, node, engine }, params),
    ...memberHandlers({ running, engine, names, plane, now, directory: paths.directory }),
    ...scrubHandlers(parts),
    ...archiveHandlers(parts),
    ...parts.scheduler.handlers,
    ...manager?.handlers,
  };
}
