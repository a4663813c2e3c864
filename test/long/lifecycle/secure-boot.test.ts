/** Debian's signed shim, GRUB and kernel boot with Secure Boot, and open a secret that the TPM has sealed to the firmware and its keys. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { secureUefi } from '../../../src/adapters/qemu/qemu-arguments.js';
import { loadConfig, nodePaths } from '../../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { openCluster } from '../../../src/hosts/open-cluster.js';
import { userOf } from '../../../src/lib/processes.js';
import { libvirtTpmFile, swtpmFileOf } from '../../../src/lib/tpm-state.js';
import { requirePrimary } from '../../../src/operations/replicas.js';
import { HardwareDomain } from '../../support/hardware-domain.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 1_800_000;
const skip = whyNoNamespaces() ?? false;
t.setTimeout(4 * timeout);

const tools = 'cd /tmp; export TPM2TOOLS_TCTI=device:/dev/tpmrm0';
const variables = '/sys/firmware/efi/efivars';
const local = ['--accelerator', 'tcg', '--backups', 'passive', '--lan', 'learn'];

/** The secret is in the TPM alone. A second one changes at each step, so that a stale TPM is noticed. */
class Secrets {
  private readonly t: Test;
  private readonly rig: HardwareDomain;
  private count = 0;

  constructor(t: Test, rig: HardwareDomain) {
    this.t = t;
    this.rig = rig;
  }

  async seal(): Promise<void> {
    const said = await this.rig.shell(`${tools}; tpm2 createprimary -Q -G ecc -c parent
      tpm2 createpolicy -Q --policy-pcr -l sha256:0,7 -L policy
      echo sesame | tpm2 create -Q -C parent -L policy -a 'fixedtpm|fixedparent|noda' -i - -c sealed
      tpm2 evictcontrol -Q -c sealed 0x81000010; tpm2 nvdefine -Q -s 1 1; printf 0 | tpm2 nvwrite -C o -i - 1
      printf '\\7\\0\\0\\0mark' >${variables}/Falcon-12345678-1234-1234-1234-123456789abc`);
    this.t.equal(said, '', 'the secret is sealed');
  }

  async expect(when: string): Promise<void> {
    const said = await this.rig
      .shell(`${tools}; tpm2 unseal -c 0x81000010 -p pcr:sha256:0,7; tpm2 nvread -C o -s 1 1; echo
      tail -c 4 ${variables}/Falcon-*; tail -c 1 ${variables}/SecureBoot-* | od -An -t u1; printf ${this.count + 1} | tpm2 nvwrite -C o -i - 1`);
    this.t.same(said.split(/\s+/), ['sesame', String(this.count++), 'mark', '1'], `it opens after ${when}`);
  }
}

async function startDomain(t: Test): Promise<[HardwareDomain, Secrets]> {
  const rig = await HardwareDomain.prepare(t);
  await rig.start(`<os firmware='efi'><type machine='q35'>hvm</type></os><features><acpi/><apic/></features><devices>
    <disk type='file'><source file='${rig.host.images}/boot.img'/><target dev='vda'/></disk><serial type='pty'/>
    <interface type='bridge'><source bridge='br-shop'/><model type='virtio'/></interface>
    <tpm model='tpm-crb'><backend type='emulator' version='2.0'><active_pcr_banks><sha256/></active_pcr_banks></backend></tpm></devices>`);
  const secrets = new Secrets(t, rig);
  await secrets.seal();
  return [rig, secrets];
}

async function swtpmOfPrimary({ host }: HardwareDomain): Promise<{ swtpm: number; qemu: number }> {
  const { pid, guest } = await requirePrimary(
    openCluster(host.cluster),
    'START_FAILED',
    'there is no primary',
  );
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ');
  return {
    swtpm: Number(children.find((child) => readFileSync(`/proc/${child}/comm`, 'utf8') === 'swtpm\n')),
    qemu: guest.pid!,
  };
}

void t.test('a running domain', { skip, timeout }, async (t) => {
  const [rig, secrets] = await startDomain(t);
  const { cluster } = rig.host;
  const original = await rig.inventory();
  t.match(await rig.protect(), /UEFI with Secure Boot[^]*^copy: the TPM/m);
  await secrets.expect('protect');

  const { swtpm, qemu } = await swtpmOfPrimary(rig);
  t.notOk([0, userOf(qemu)].includes(userOf(swtpm)), 'swtpm has a user of its own');
  t.match(readFileSync(`/proc/${swtpm}/status`, 'utf8'), /CapEff:\s0+\n[^]*NoNewPrivs:\s1\nSeccomp:\s2/);
  await rig.shell('echo none >/sys/class/misc/hw_random/rng_current; sleep 1');
  process.kill(swtpm, 'SIGSTOP');
  t.equal(await rig.shell('echo released'), 'released', 'a checkpoint does not ask an idle TPM');
  process.kill(swtpm, 'SIGCONT');

  await rig.shell(
    '( while [ ! -e stop ]; do tpm2 getrandom 8 >/dev/null || echo failed; done >errors 2>&1 ) &',
  );
  await rig.failOver();
  t.equal(await rig.shell('touch stop; wait; cat errors'), '', 'no command fails in a failover');
  await secrets.expect('a failover');
  await rig.reboot();
  await rig.awaitProtection();
  await secrets.expect('a reboot');
  rmSync(nodePaths(cluster, await rig.kill('all')).disks, { recursive: true });
  await rig.falcon('up', cluster);
  await rig.awaitBoot();
  await secrets.expect("a power cut that destroys the primary's disks");
  await rig.restore();
  await secrets.expect('a restore');
  t.same(await rig.inventory(), original);
  await rig.unprotect();
  await secrets.expect('unprotect');
});

void t.test(
  'a new VM becomes a domain, which is imported, and protected with a reboot',
  { skip, timeout },
  async (t) => {
    const rig = await HardwareDomain.prepare(t);
    const { cluster, images, libvirt, directory } = rig.host;
    const secrets = new Secrets(t, rig);
    writeFileSync(join(directory, 'user-data'), '#cloud-config\n');
    // mformat rounds its partition up to a whole cylinder.
    truncateSync(join(images, 'boot.img'), 65 << 20);
    const source = [join(images, 'boot.img'), '--user-data', join(directory, 'user-data')];
    await rig.falcon(
      'create',
      cluster,
      ...source,
      '--name',
      'shop',
      '--memory',
      '384',
      '--secure-boot',
      '--tpm',
      '--nodes',
      '1',
      ...local,
    );
    await rig.falcon('up', cluster);
    await rig.awaitBoot();
    await secrets.seal();
    await rig.unprotect('--reboot', '--bridge', 'br-shop');
    await rig.awaitBoot();
    await secrets.expect('unprotect --reboot');
    const [xml, state] = [join(directory, 'shop.xml'), join(directory, 'tpm')];
    writeFileSync(xml, await rig.domain.xml('live'));
    await rig.domain.run('destroy');
    copyFileSync(libvirt.hostPath(libvirtTpmFile((await rig.domain.info()).uuid)), state);
    const imported = join(directory, 'imported');
    await rig.falcon('import', imported, '--libvirt', xml, '--disk-file', `tpm=${state}`, ...local);
    t.same(swtpmFileOf(readFileSync(join(imported, 'h1/disks/tpm.raw')), 'disk'), readFileSync(state));
    t.match(await rig.protect('--reboot'), /^changed: the <cpu> of the domain's host/m);
    const { uefiCode, uefiVariables } = qemuVmOf(loadConfig(cluster)).hardware!;
    t.has(
      loadConfig(imported).vm,
      { hardware: { uefiCode, uefiVariables, secureBoot: true } },
      'both take the same flash',
    );
    await rig.awaitBoot();
    await secrets.expect('protect --reboot');
    await rig.awaitProtection();
    process.kill((await swtpmOfPrimary(rig)).swtpm, 'SIGKILL');
    await secrets.expect("the death of the primary's swtpm");
    await rig.awaitProtection();
    await t.rejects(rig.unprotect(), /would differ from the running one in <cpu>: use --reboot/);
    t.equal(loadConfig(cluster).nodes.length, 3, 'the refusal costs no backup');
    await rig.unprotect('--reboot');
    await rig.awaitBoot();
    await secrets.expect("unprotect --reboot, which replaces libvirt's older TPM state");
  },
);

void t.test('a VM of Proxmox VE', { skip, timeout }, async (t) => {
  const rig = await HardwareDomain.prepare(t);
  const { cluster, images } = rig.host;
  const [efi, tpm, config] = [join(images, 'efi'), join(images, 'tpm'), join(images, 'shop.conf')];
  copyFileSync(secureUefi.variables, efi);
  writeFileSync(tpm, '');
  for (const volume of [efi, tpm]) truncateSync(volume, 4 << 20);
  execFileSync('swtpm_setup', ['--tpm2', '--tpmstate', `file://${tpm}`, '--createek', '--ecc']);
  writeFileSync(
    config,
    `bios: ovmf\nmachine: q35\nmemory: 384\nagent: 1\nboot: order=scsi0\nscsihw: virtio-scsi-single\nscsi0: ${images}/boot.img,ssd=1
    ide2: none,media=cdrom\nnet0: virtio=BC:24:11:00:00:07,bridge=vmbr0\nefidisk0: ${efi},efitype=4m\ntpmstate0: ${tpm},version=v2.0
    serial0: socket\nsmbios1: uuid=0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0,serial=${btoa('a,b')},base64=1`,
  );
  await rig.falcon('import', cluster, '--proxmox', config, ...local);
  await rig.falcon('up', cluster);
  await rig.awaitBoot();
  const found = (await rig.inventory()).join('\n');
  for (const fact of [
    /^NIC .*0000:06:12.0.* bc:24:11:00:00:07/m,
    /^drive .*0000:09:01.0.*drive-scsi0/m,
    /product_serial:a,b/,
    /product_uuid:0f1e/,
  ])
    t.match(found, fact);
  t.match(
    await rig.shell(`${tools}; tpm2 getcap handles-persistent`),
    '0x81010001',
    'its TPM has its endorsement key',
  );
  const secrets = new Secrets(t, rig);
  await secrets.seal();
  await rig.failOver();
  await secrets.expect('a failover');
  await rig.restore();
  await secrets.expect('a restore');
});
