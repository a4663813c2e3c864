/**
 * Run by a package before it is unpacked: whether the replica on this host could rejoin its cluster after a
 * restart with the new version. A host that boots starts what is installed, and an incompatible member is a
 * lost replica.
 *   accepts DIR NODE VERSION FORMATS: exit code 3 if it could not
 */
import { openCluster } from '../hosts/open-cluster.js';
import { asFalconError, exitCodes, formatError } from '../lib/errors.js';
import type { Formats } from '../lib/formats.js';
import { answered, fetchAll } from '../operations/replicas.js';
import { refuseStranger, refuseUnheard } from '../operations/versions.js';

const [directory = '', node = '', version = '', formats = ''] = process.argv.slice(2);
try {
  const place = openCluster(directory);
  const replicas = answered(await fetchAll(place));
  const own = replicas.find((replica) => replica.node === node);
  const build = { version, formats: JSON.parse(formats) as Formats };
  if (own !== undefined) {
    refuseStranger(own, build, replicas, new Map([[node, build]]));
    refuseUnheard(place, own, build, replicas);
  }
} catch (error) {
  const { code } = asFalconError(error);
  if (code === 'VERSION_MISMATCH') {
    process.stderr.write(`${formatError(error)}\n`);
    process.exitCode = exitCodes.configuration;
  }
}
