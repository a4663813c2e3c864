/** The configuration, as the engine of one replica takes it. The simulator builds its engines with this too. */
import { resolveBackups } from '../../api/config/backups.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { idOf } from '../../api/config/membership.js';
import type { EngineOptions } from '../../engine/types.js';
import { bounds } from '../../lib/bounds.js';
import { formats } from '../../lib/formats.js';
import { guardOptions } from '../observe/watch.js';

/** The options that follow from the configuration alone, and not from what the replica has stored. */
export type EngineSettings = Omit<
  EngineOptions,
  'core' | 'membership' | 'safety' | 'hardState' | 'tail' | 'transfer' | 'record' | 'shape' | 'reshaped'
>;

export function engineSettings(config: ClusterConfig, node: Pick<NodeConfig, 'vm'>): EngineSettings {
  const { vm, output, guard } = config;
  const backups = resolveBackups(config);
  const origin = vm.kind === 'qemu' ? idOf(config, vm.domain?.origin) : -1;
  return {
    ...(origin >= 0 && { firstHost: origin }),
    protocols: formats.protocol,
    boot: {
      mode: config.firstBoot,
      expendable: config.fleet,
      firstBootWaitMs: bounds.firstBootWaitMs,
      fillWaitMs: bounds.fillWaitMs,
      isReadyByTimer: vm.kind === 'qemu' && (vm.ready === 'started' || vm.ready === 'port'),
      rebootWaitMs: bounds.rebootWaitMs,
      // `timeouts.firstBootMs` lengthens the default too.
      silentMemberWaitMs:
        config.timeouts?.silentMemberMs ?? Math.max(bounds.silentMemberWaitMs, bounds.rebootWaitMs),
      quorumReadyWaitMs: vm.kind === 'qemu' ? vm.quorumReadyWaitMs : 0,
      againMinMs: bounds.bootAgainMinMs,
      againMaxMs: bounds.bootAgainMaxMs,
    },
    adaptiveLease: {
      ceilingMs: bounds.leaseCeilingMs,
      falseAlarmMs: bounds.falseAlarmMs,
      decayMs: bounds.leaseCalmMs,
    },
    readiness: {
      pingMs: bounds.qemuPingMs,
      hangMs: guard.hangMs ?? bounds.qemuHangMs,
      restartMs: bounds.qmpRequestMs,
      volumeProbeMs: bounds.volumeProbeMs,
      volumeHangMs: guard.volumeHangMs ?? bounds.volumeHangMs,
      linkSilentMs: bounds.linkSilentMs,
      checkpointTestMs: bounds.checkpointTestMs,
      // It waits for the guest's disk requests. A hung QEMU or volume must be found first.
      checkpointMs: Math.max(
        guard.volumeHangMs ?? bounds.volumeHangMs,
        (guard.hangMs ?? bounds.qemuHangMs) + 2 * bounds.volumeProbeMs,
      ),
      outputWaitMs: guard.hangMs ?? bounds.qemuHangMs,
      voteLagMs: bounds.voteLagMs,
      idleEntryMs: bounds.idleEntryMs,
      probesLan: vm.kind === 'qemu' && node.vm && (guard.lanProbe ?? true),
    },
    lastSync: { bootMs: bounds.lastSyncMs, offMs: bounds.lastSyncOffMs },
    setRenewalEntries: bounds.setRenewalEntries,
    holdsAllOutput: [output, ...output.ports].every(({ release }) => release !== 'immediate'),
    canRunGuest: node.vm,
    reportIntervalMs: bounds.guestReportMs,
    mailSilenceMs: bounds.mailSilenceMs,
    outputs: { waitMs: output.waitMs, primaryDiverged: output.primaryDiverged },
    release: output.release,
    backups: backups.kind,
    bypassesLog: backups.bypassesLog,
    lan: { deafMs: bounds.lanSilentMs, framesMin: bounds.lanFramesMin },
    guard: guardOptions(config),
    whenUnprotected: output.whenUnprotected,
    onPoweroff: vm.kind === 'qemu' ? vm.onPoweroff : 'restart',
  };
}
