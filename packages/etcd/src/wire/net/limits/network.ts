/**
 * Finds the part of an IP address that identifies a client for rate limiting. That's the whole
 * address for IPv4, and the /64 network for IPv6, because one client usually controls an entire
 * /64. All of 127.0.0.0/8 counts as one network, because any local process can use any address in
 * it.
 */
export function networkOf(address: string): string {
  const ipv4 = address.replace(/^::ffff:(?=\d+\.)/i, '');
  if (!ipv4.includes(':')) return ipv4.startsWith('127.') ? '127.0.0.1' : ipv4;
  const [head = '', tail] = address.split('%')[0]!.split('::', 2);
  const before = head === '' ? [] : head.split(':');
  const after = tail ? tail.split(':') : [];
  const zeros = tail === undefined ? 0 : Math.max(0, 8 - before.length - after.length);
  const groups = [...before, ...Array.from({ length: zeros }, () => '0'), ...after];
  return groups
    .slice(0, 4)
    .map((group) => Number.parseInt(group, 16).toString(16))
    .join(':');
}

/**
 * A larger network that may belong to one client: the /48 of an IPv6 address. It is used only to share time fairly.
 * Limits use `networkOf`, because unrelated clients may share a /48.
 */
export function siteOf(address: string): string {
  return networkOf(address).split(':').slice(0, 3).join(':');
}
