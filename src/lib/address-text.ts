/** One text for each IP address, so that addresses can be compared as strings. */

const mappedPrefix = Buffer.from('00000000000000000000ffff', 'hex');

/** `bytes`: 4 or 16. A mapped IPv4 address is dotted too, and IPv6 has all its eight groups. */
export function addressText(bytes: Uint8Array): string {
  if (bytes.length === 4) return bytes.join('.');
  if (mappedPrefix.equals(bytes.subarray(0, mappedPrefix.length)))
    return addressText(bytes.subarray(mappedPrefix.length));
  return Buffer.from(bytes)
    .toString('hex')
    .replace(/.{4}(?!$)/g, '$&:');
}
