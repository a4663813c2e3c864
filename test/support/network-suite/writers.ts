/** Shell lines by which the small guest writes as fast as it can. */
const noiseMiB = 16;

export const writers = {
  /** Random data, which neither compresses nor equals what it overwrites. */
  prepare: `for name in a b; do head -c ${noiseMiB}m /dev/urandom >/tmp/$name; done`,
  /** Each round overwrites 32 MiB twice. */
  rewrite: (rounds: number): string =>
    `for i in $(seq ${rounds}); do for name in a b; do for at in 0 ${noiseMiB}; do ` +
    'dd if=/tmp/$name of=/tmp/c bs=1M seek=$at conv=notrunc 2>/dev/null; done; done; done',
};
