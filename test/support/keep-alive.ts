/** Asks Linux whether TCP keepalive is enabled on local connections. */
import { readFileSync } from 'node:fs';

/**
 * Returns the milliseconds until the next TCP keepalive probe on the connection to this port of
 * 127.0.0.1. Returns 0 if no probe is scheduled, or if the connection has unacknowledged data. See
 * proc(5) for the column layout.
 */
export function keepAliveMs(port: number): number {
  const address = `0100007F:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  const rows = readFileSync('/proc/net/tcp', 'utf8').split('\n');
  const columns = rows.map((row) => row.trim().split(/\s+/));
  const connection = columns.find(([, , remote, state]) => remote === address && state === '01');
  const [timer, when = ''] = connection?.[5]?.split(':') ?? [];
  return timer === '02' ? Number.parseInt(when, 16) * 10 : 0;
}
