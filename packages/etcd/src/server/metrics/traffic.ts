/** Counts the bytes sent and received on gRPC connections. */
import type { Socket } from 'node:net';
import { collectors } from 'holdfast/internal';
import { Counter, Gauge, type Registry } from 'prom-client';

/** Returns a function to call with each new connection. */
export function registerTrafficMetrics(registry: Registry): (socket: Socket) => void {
  const open = new Set<Socket>();
  const closed = { bytesRead: 0, bytesWritten: 0 };
  const total = (pick: 'bytesRead' | 'bytesWritten'): number => {
    let sum = closed[pick];
    for (const socket of open) sum += socket[pick];
    return sum;
  };
  const { counter } = collectors(registry, { Counter, Gauge });
  const name = 'etcd_network_client_grpc';
  counter(`${name}_received_bytes_total`, 'Bytes from clients.', () => total('bytesRead'));
  counter(`${name}_sent_bytes_total`, 'Bytes to clients.', () => total('bytesWritten'));
  return (socket) => {
    open.add(socket);
    socket.once('close', () => {
      open.delete(socket);
      closed.bytesRead += socket.bytesRead;
      closed.bytesWritten += socket.bytesWritten;
    });
  };
}
