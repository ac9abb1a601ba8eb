/** Asks Linux whether TCP keepalive is enabled on local connections. */
import { readFileSync } from 'node:fs';

/**
 * In how many milliseconds the system will check that the other side of the connection to this port of 127.0.0.1 still exists. 0 if
 * it will not, or has sent data that is not confirmed yet. The columns are described in proc(5).
 */
export function keepAliveMs(port: number): number {
  const address = `0100007F:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  const rows = readFileSync('/proc/net/tcp', 'utf8').split('\n');
  const columns = rows.map((row) => row.trim().split(/\s+/));
  const connection = columns.find(([, , remote, state]) => remote === address && state === '01');
  const [timer, when = ''] = connection?.[5]?.split(':') ?? [];
  return timer === '02' ? Number.parseInt(when, 16) * 10 : 0;
}
