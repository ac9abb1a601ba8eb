/**
 * Delays the first read of a new connection while memory is short. The budget limits the rate at which long requests
 * are read, but Node.js reads ahead on each connection. So a client could exceed that rate with many new connections.
 */
import type { Socket } from 'node:net';
import { FULL_READ_BYTES, READ_AHEAD_BYTES } from '../read-into.ts';
import { groupOf } from './client-group.ts';
import type { ClientMemoryBudget } from './client-memory-budget.ts';

/**
 * Calls `serve` when the server may read a new connection, unless the connection closes first. A connection waits only
 * if it begins with a long request while memory is short.
 */
export function waitForFirstRead(
  socket: Socket,
  budget: ClientMemoryBudget,
  serve: () => void,
): void {
  if (!budget.isUnderPressure || socket.readableLength < FULL_READ_BYTES) {
    serve();
    return;
  }
  const waiting = {
    group: groupOf(socket),
    heldBytes: READ_AHEAD_BYTES,
    evict: () => socket.destroy(),
  };
  const forget = (): void => budget.forget(waiting);
  socket.once('close', forget);
  void budget.waitForTurn(waiting, FULL_READ_BYTES + READ_AHEAD_BYTES).then(() => {
    socket.off('close', forget);
    forget();
    if (!socket.destroyed) serve();
  });
  budget.update(waiting);
}
