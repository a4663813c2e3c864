import { quoted } from '../../src/lib/shell.js';

/** A container has no control groups and no devices to hand out. */
const settings = ['cgroup_controllers=[]', 'namespaces=[]', 'remember_owner=0', 'security_driver="none"'];

/** The command that makes libvirt work on one of `Machines`. */
export const libvirtSetUp = [
  `printf '%s\\n' ${settings.map(quoted).join(' ')} >>/etc/libvirt/qemu.conf`,
  // A machine's first boot enables every unit.
  'systemctl disable --now libvirtd-tls.socket libvirtd-tcp.socket',
  'systemctl reset-failed',
  'systemctl restart libvirtd',
].join('; ');
