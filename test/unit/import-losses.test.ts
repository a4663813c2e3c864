/** What an import counts as a loss, and the rule by which `import` and `protect` get consent to it. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';

import { Differences } from '../../src/import/differences.js';
import { readDomain } from '../../src/import/libvirt.js';
import { ProxmoxConfig } from '../../src/import/proxmox-config.js';
import { readFiltering } from '../../src/import/proxmox-firewall.js';
import { type FindVolume, readProxmox } from '../../src/import/proxmox.js';
import { vmOfImages } from '../../src/import/source-vm.js';
import { parseXml } from '../../src/import/xml.js';
import { findingOf } from '../../src/lib/finding.js';
import { fitNics } from '../../src/operations/create/import-devices.js';
import { requireConsent, takeConfinement } from '../../src/operations/create/losses.js';
import { temporaryDirectory } from '../support/directory.js';

function lostBy(step: (differences: Differences) => unknown): string[] {
  const differences = new Differences();
  step(differences);
  return differences.losses.map(({ name }) => name);
}

void t.test('a loss needs its name or an answer, and nobody is asked beside an obstacle', async (t) => {
  const differences = new Differences();
  differences.lost('vdb', 'disk vdb', 'copy it');
  differences.lost('filter', 'a filter');
  const [printed, asked]: [string[], string[]] = [[], []];
  const output = { out: (line: string) => void printed.push(line), say: () => undefined };
  const ask = (lines: readonly string[]): void => void asked.push(...lines);
  const refused = { code: 'MIGRATION_REFUSED' };
  await t.rejects(requireConsent(differences, [], { drop: ['filter'], ask: null }, output), refused);
  t.same(printed, ['the VM would lose disk vdb: copy it, or accept that with --drop vdb']);
  await requireConsent(differences, [], { drop: ['filter', 'vdb'], ask: null }, output);
  await requireConsent(differences, [], { drop: ['filter', 'vdb'], ask }, output);
  await t.rejects(
    requireConsent(differences, [{ what: 'a', remedy: 'b' }], { drop: [], ask }, output),
    refused,
  );
  t.same(asked, []);
  await requireConsent(differences, [], { drop: ['vdb'], ask }, output);
  t.same(asked, ['the VM would lose a filter: accept that with --drop filter']);
});

void t.test('hosts without Landlock are one loss, and no warning', async (t) => {
  const [bare, other] = [
    findingOf('confinement', 'warning', 'no Landlock', 'update'),
    findingOf('kvm', 'bad', ''),
  ];
  const differences = new Differences();
  const reports = [
    { node: 'h1', findings: [findingOf('confinement', 'good', 'Landlock')] },
    { node: 'h2', findings: [bare, other] },
    { node: 'h3', findings: [bare] },
  ];
  t.same(
    takeConfinement(reports, differences).flatMap(({ findings }) => findings),
    [other],
  );
  t.same(differences.losses, [
    { name: 'confinement', what: 'its confinement on h2 and h3 (no Landlock)', otherwise: 'update' },
  ]);
});

void t.test("a domain's losses have the names that protect gives them", async (t) => {
  const lost = (devices: string, top = ''): string[] => {
    const disk = "<disk><source file='/a'/><target dev='vda'/></disk>";
    const xml = `<domain><memory>65536</memory><devices>${disk}${devices}</devices>${top}</domain>`;
    return lostBy((differences) => readDomain(parseXml(xml, 'it'), new Map(), differences));
  };
  t.same(lost("<interface><filterref filter='web'/><port isolated='yes'/></interface>"), [
    'filter',
    'isolation',
  ]);
  t.same(
    lost("<interface><port isolated='no'/></interface><disk device='floppy'><target dev='fda'/></disk>"),
    [],
  );
  t.same(lost("<disk device='floppy'><source file='/f'/><target dev='fda'/></disk>"), ['fda']);
  t.same(lost("<tpm><backend type='emulator'/></tpm><tpm/>"), ['tpm']);
  t.same(lost('', "<qemu:commandline><qemu:arg value='-drive'/></qemu:commandline>"), ['args']);
  const nine = { ...vmOfImages([]), nics: Array.from({ length: 9 }, () => vmOfImages([]).nics[0]!) };
  const choices = { machine: null, diskBus: null, nicModel: null, mac: null };
  t.same(
    lostBy((differences) => fitNics(nine, 'q35', choices, differences)),
    ['nic'],
  );
});

void t.test("Proxmox VE's firewall is a loss if the VM's rules are enabled or cannot be read", async (t) => {
  const vm = 'virtio0: local:a\nnet0: virtio=BC:24:11:00:00:01,bridge=shops,firewall=1\n';
  const find: FindVolume = (_key, path) => ({ path, label: path, format: 'raw', companions: [] });
  const lost = (path: string, files: Record<string, string>, text = vm): string[] => {
    const root = temporaryDirectory(t);
    for (const [name, content] of Object.entries(files)) {
      mkdirSync(dirname(join(root, name)), { recursive: true });
      writeFileSync(join(root, name), content);
    }
    const config = new ProxmoxConfig(text, path);
    const filtering = readFiltering(join(root, path), config, join(root, 'pve'));
    return lostBy((differences) => readProxmox(config, find, differences, { filtering }));
  };
  const [own, rules, on] = [
    'pve/qemu-server/100.conf',
    'pve/firewall/100.fw',
    '[OPTIONS]\r\n\r\nEnable: 1\r\n',
  ];
  t.same(lost(own, {}), [], 'it has no rules');
  t.same(lost(own, { [rules]: on }), ['firewall']);
  t.same(lost(own, { [rules]: on }, vm.replace('firewall=1', 'firewall=0')), []);
  t.same(lost(own, { [rules]: '[OPTIONS]\nenable: 0\n#enable: 1\n[RULES]\nIN DROP\n' }), []);
  t.same(lost(own, { [rules]: '[RULES]\nIN DROP\n' }), [], 'they are off by default');
  t.same(lost(own, { [`${rules}/a`]: '' }), ['firewall'], 'they cannot be read');
  t.same(lost('100.conf', {}), ['firewall'], 'a copy on another machine');
  t.same(lost('100.conf', { '100.fw': '' }), []);
  t.same(lost('100.conf', { '100.fw': on }), ['firewall']);
  t.same(lost('100.conf', { [own]: vm }), [], "a copy on the VM's host");
  t.same(lost('100.conf', { [own]: vm.replace(':01', ':02') }), ['firewall'], 'another VM with that id');
  const vnets = (name: string): string =>
    `vnet: ${name}\n\tzone z\n\tisolate-ports 1\n\nvnet: open\n\tzone z\n`;
  t.same(lost(own, { 'pve/sdn/vnets.cfg': vnets('shops') }), ['isolation']);
  t.same(lost(own, { 'pve/sdn/vnets.cfg': vnets('mail') }), []);
  t.same(lost(own, {}, `${vm}tpmstate0: local:b\n[PENDING]\nscsi1: local:c\nmemory: 1\n`), ['tpm', 'scsi1']);
});
