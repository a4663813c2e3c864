// Checkpoints carry Hyper-V's synthetic interrupt controller and timers, with a message that the guest has not taken yet.
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { buildPeer } from '../../qemu/lab.js';
import { temporaryDirectory } from '../../support/directory.js';
import { runWithKvm, SLOW } from '../../support/kvm.js';
import type { SynicReport } from '../../kvm/synic-inside.js';

const timeoutMs = 400_000;
t.setTimeout(2 * timeoutMs);

const inside = join(repositoryRoot, 'dist/test/kvm/synic-inside.js');
const ran = await runWithKvm([process.execPath, inside, buildPeer(temporaryDirectory(t))], {
  timeoutMs,
  slow: SLOW,
});
if (ran.ended !== 0) throw new Error(`synic-inside.js exited with ${ran.ended}:\n${ran.stderr}`);
const { audit, wrong, beneath } = JSON.parse(ran.stdout) as SynicReport;
t.same([audit.remaining, audit.examples], [0, []], 'the audit finds nothing');
t.same(wrong, [0, 0, 0], 'the timer continues after two resyncs and a failover, and no message is lost');
t.equal(beneath, 0, "the SynIC's pages are outside of the main RAM");
