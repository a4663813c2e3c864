/** Shell lines by which the small guest writes as fast as it can. */
const noiseMiB = 16;

export const writers = {
  /** Random data, which neither compresses nor equals what it overwrites. */
  prepare: `for name in a b; do head -c ${noiseMiB}m /dev/urandom >/tmp/$name; done`,
  /** Each round overwrites 32 MiB twice. */
  rewrite: (rounds: number): string =>
    `for i in $(seq ${rounds}); do for name in a b; do for at in 0 ${noiseMiB}; do ` +
    'dd if=/tmp/$name of=/tmp/c bs=1M seek=$at conv=notrunc 2>/dev/null; done; done; done',
  /** Of the first disk, with a flush at the end. */
  write: (mib: number): string =>
    `for i in $(seq ${mib / (2 * noiseMiB)}); do cat /tmp/a /tmp/b; done >/var/lib/service/big; sync`,
  fstrim: 'fstrim /var/lib/service',
  /** Of the second disk. It discards all of it, and zeroes the inode tables and the journal. */
  mkfs: '/sbin/mke2fs -q -F -t ext4 -E lazy_itable_init=0 /dev/vdb',
};
