/**
 * The parts of a domain's XML that describe only the guest, for the devices of src/lib/domain.ts. None of them names a program,
 * a file, a socket, a listening address, a security label or a device of the host.
 */

/** A pattern, or `file`: one of the VM's own files. */
export type Value = RegExp | 'file';

/** What an element may have. The name `*` stands for any other without a namespace prefix. */
export interface Rule {
  readonly attributes?: Readonly<Record<string, Value>>;
  readonly children?: Readonly<Record<string, Rule>>;
  readonly text?: Value;
}

/** No path, and nothing that could end an option of QEMU. */
const word = /^[\w .:+-]*$/;
const anything = /^/;
const prose: Rule = { text: anything };

/** For elements none of whose settings refer to the host. */
const plain: Rule = {
  attributes: { '*': word },
  text: word,
  get children() {
    return { '*': plain };
  },
};

function each<T>(names: string, value: T): Record<string, T> {
  return Object.fromEntries(names.split(' ').map((name) => [name, value]));
}

function device(attributes: Record<string, Value>, children: Record<string, Rule> = {}): Rule {
  return { attributes, children: { ...each('address alias boot', plain), ...children } };
}

/** Without a source, libvirt chooses the terminal or the socket. Without a type, it makes a terminal. */
function port(type: RegExp, target: RegExp): Rule {
  const attributes = { type: target, ...each('port name state', word) };
  return device({ type }, { target: { attributes, children: { model: plain } } });
}

const diskTuning =
  'cache io discard detect_zeroes error_policy rerror_policy iothread ioeventfd event_idx queues queue_size';
const loopback = /^(127\.0\.0\.1|::1)$/;

const devices: Record<string, Rule> = {
  emulator: { text: /^\/usr\/(bin\/(qemu-system-x86_64|kvm)|libexec\/qemu-kvm)$/ },
  disk: device(
    { type: /^(file|block)$/, device: /^(disk|cdrom)$/, model: word },
    {
      // In any other format, the guest's data could name a backing file.
      driver: { attributes: { name: /^qemu$/, type: /^raw$/, ...each(diskTuning, word) } },
      source: { attributes: { file: 'file', dev: 'file' } },
      backingStore: {},
      ...each('target serial wwn vendor product readonly blockio geometry iotune', plain),
    },
  ),
  controller: device(each('type index model ports vectors', word), each('model target driver master', plain)),
  interface: device(
    { type: /^bridge$/ },
    {
      source: { attributes: { bridge: word } },
      rom: { attributes: each('bar enabled', word) },
      virtualport: { attributes: { type: /^openvswitch$/ } },
      vlan: { children: { tag: { attributes: { id: word } } } },
      ...each('mac model driver mtu link bandwidth acpi', plain),
    },
  ),
  serial: port(/^(pty|null)$/, /^isa-serial$/),
  console: port(/^(pty|null)$/, /^(serial|virtio)$/),
  channel: port(/^(pty|null|unix|spicevmc|qemu-vdagent)$/, /^virtio$/),
  input: device({ type: /^(mouse|keyboard|tablet)$/, bus: word }),
  graphics: {
    attributes: {
      type: /^(vnc|spice)$/,
      listen: loopback,
      passwd: anything,
      ...each('port autoport keymap', word),
    },
    children: {
      listen: { attributes: { type: /^(none|address|socket)$/, address: loopback } },
      gl: { attributes: { enable: /^no$/ } },
      ...each('image jpeg zlib playback streaming mouse clipboard filetransfer', plain),
    },
  },
  video: device({}, { model: { attributes: each('type ram vram vgamem heads primary', word) } }),
  sound: device({ model: word }, each('codec audio', plain)),
  audio: { attributes: { id: word, type: /^(none|spice)$/ } },
  watchdog: device({ model: word, action: /^(reset|shutdown|poweroff|pause|none|inject-nmi)$/ }),
  panic: device({ model: /^isa$/ }),
  tpm: device(
    { model: word },
    {
      backend: {
        attributes: { type: /^emulator$/, ...each('version persistent_state', word) },
        children: { active_pcr_banks: plain },
      },
    },
  ),
  memballoon: device(each('model autodeflate freePageReporting', word), { stats: plain }),
  rng: device(
    { model: word },
    { rate: plain, backend: { attributes: { model: /^(random|builtin)$/ }, text: /^\/dev\/u?random$/ } },
  ),
};

const osInfo: Rule = {
  attributes: { 'xmlns:libosinfo': /^http:\/\/libosinfo\.org\/xmlns\/libvirt\/domain\/1\.0$/ },
  children: { 'libosinfo:os': { attributes: { id: anything } } },
};

export const guestSettings: Rule = {
  attributes: { type: /^(kvm|qemu)$/ },
  children: {
    ...each('name title description', prose),
    ...each(
      'uuid memory currentMemory iothreads features cpu clock pm on_poweroff on_reboot on_crash',
      plain,
    ),
    vcpu: { attributes: { placement: /^static$/, current: word }, text: word },
    metadata: { children: { 'libosinfo:libosinfo': osInfo } },
    resource: { children: { partition: { text: /^\/machine$/ } } },
    // libvirt chooses such a label itself.
    seclabel: { attributes: { type: /^dynamic$/, model: /^(dac|apparmor|selinux)$/, relabel: /^yes$/ } },
    os: {
      children: {
        ...each('type boot bootmenu bios', plain),
        ...each<Rule>('kernel initrd', { text: 'file' }),
        cmdline: prose,
        loader: { attributes: each('readonly secure type', word), text: 'file' },
        nvram: { text: 'file' },
        smbios: { attributes: { mode: /^(sysinfo|emulate)$/ } },
      },
    },
    sysinfo: {
      attributes: { type: /^smbios$/ },
      children: each('bios system baseBoard chassis oemStrings', {
        children: { entry: { attributes: { name: word }, text: anything } },
      }),
    },
    devices: { children: devices },
  },
};
