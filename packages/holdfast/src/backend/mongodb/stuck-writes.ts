/**
 * Works around a bug in the driver. If it sends a command in the instant between a socket being destroyed and its `close`
 * event, it waits forever for a `drain` event. So when a server restarts, a callback can hang and keep its lock or its job.
 */

import { realClock } from '../../base/node/system.ts';
import type { Db } from './driver.ts';

const CHECK_EVERY_MS = 1_000;

/** Runs `operations`, and makes any command that hangs this way in the meantime fail with a network error. */
export async function failingStuckWrites<T>(db: Db, operations: () => Promise<T>): Promise<T> {
  const checkLater = () => realClock.wakeAt(realClock.now() + CHECK_EVERY_MS, check, true);
  const check = (): void => {
    cancelTimer = checkLater();
    wakeClosedConnections(db.client);
  };
  let cancelTimer = checkLater();
  try {
    return await operations();
  } finally {
    cancelTimer();
  }
}

/**
 * Emits the `drain` event that the driver is waiting for, which makes it notice that the connection
 * is closed. If the driver's internals change, this does nothing.
 */
function wakeClosedConnections(client: object): void {
  for (const server of Object(client).topology?.s?.servers?.values?.() ?? [])
    for (const connection of server.pool?.checkedOutConnections ?? [])
      if (connection.closed) connection.socket?.emit('drain');
}
