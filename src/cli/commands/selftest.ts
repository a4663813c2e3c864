import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { parseBytes, parseCount, parseMemory } from '../../lib/typed-values.js';
import { runSelftest } from '../../operations/selftest/selftest.js';
import type { Command, Options } from '../command.js';
import { clusterOptions, describeMachine, machineOptions } from '../new-cluster.js';
import { selftestLines } from '../selftest-printer.js';

export const selftest: Command = {
  name: 'selftest',
  summary: 'test a set of hosts with a throwaway VM',
  about:
    'Starts a VM that checks its own memory, disk, interrupts and clock, on a network of its own. It audits checkpoints,\n' +
    "kills that VM's primary on each host in turn, and reads every acknowledged write back. It measures the outage,\n" +
    'the added latency and the sustainable dirty rate, and removes the VM. Without --host it tests this machine.',
  placeless: true,
  options: {
    host: clusterOptions.host,
    witness: clusterOptions.witness,
    fabric: {
      type: 'string',
      choices: ['tcp', 'verbs'],
      fallback: 'tcp',
      help: 'the transport between replicas',
    },
    accelerator: machineOptions.accelerator,
    'cpu-model': machineOptions['cpu-model'],
    qemu: machineOptions.qemu,
    memory: {
      type: 'string',
      choices: ['32M', '256M', '1G'],
      fallback: '256M',
      help: "the test VM's memory, half of which it rewrites",
    },
    'dirty-rate': {
      type: 'string',
      value: 'SIZE',
      fallback: '512M',
      help: 'the most memory that the guest writes in a second',
    },
    timeout: { type: 'string', value: 'SECONDS', fallback: '600', help: 'fail and clean up after this long' },
    settings: {
      type: 'string',
      value: 'FILE',
      help: 'a part of a falcon.json: timing, timeouts, poll, log, tcp, verbs, and the time limits of guard',
    },
    json: { type: 'boolean', help: 'print a report to attach to a bug' },
  },
  async run(_directory, options, output) {
    const params = {
      machines: options.all('host'),
      witnesses: options.all('witness'),
      fabric: options.value('fabric'),
      autoAccelerator: options.value('accelerator') === 'auto',
      vm: { ...describeMachine(options), memoryMiB: parseMemory(options.needed('memory')) },
      settings: options.value('settings'),
      dirtyBytesPerSecond: dirtyRateOf(options),
      limitMs: limitOf(options),
    };
    const report = await runSelftest(params, output);
    for (const line of options.flag('json') ? [JSON.stringify(report, null, 2)] : selftestLines(report))
      output.out(line);
    if (report.vm?.accelerator === 'tcg') output.say('warning: the guest was emulated, so KVM is untested');
    if (report.ok) return exitCodes.ok;
    const failed = report.checks.filter(({ result }) => result === 'fail');
    throw new FalconError('SELFTEST_FAILED', failed.map(({ name }) => name).join(', '));
  },
};

function dirtyRateOf(options: Options): number {
  const bytes = parseBytes(options.needed('dirty-rate').replace(/\/s$/, ''), '--dirty-rate');
  if (bytes < mebibyte || bytes > bounds.selftestDirtyMaxMiB * mebibyte)
    throw new FalconError('USAGE', `--dirty-rate must be between 1M and ${bounds.selftestDirtyMaxMiB}M`);
  return bytes;
}

function limitOf(options: Options): number {
  const limitMs = 1000 * parseCount(options.needed('timeout'), '--timeout');
  if (limitMs === 0 || limitMs > bounds.selftestLimitMaxMs)
    throw new FalconError(
      'USAGE',
      `--timeout must be between 1 and ${bounds.selftestLimitMaxMs / 1000} seconds`,
    );
  return limitMs;
}
