/** Reaches the client's database without a connection of its pool. */
import type { Clock } from '../../../base/clock.ts';
import { connectLikePool, toPool } from '../../../postgres/driver.ts';
import type { Driver } from '../gate.ts';

const ANSWER_MS_MAX = 10_000;

/** Sends a statement on a new connection. Does nothing if the client hides its settings. */
export async function sendBesidePool(driver: Driver, clock: Clock, text: string): Promise<void> {
  if (!driver.reveal) return;
  const { create, onConnect } = connectLikePool(await toPool(await driver.reveal()));
  const client = create();
  const giveUp = () => client.connection?.stream.destroy();
  const cancelTimer = clock.wakeAt(clock.now() + ANSWER_MS_MAX, giveUp);
  // The running step rejects with the same error.
  client.on('error', () => {});
  try {
    await client.connect();
    await onConnect?.(client);
    await client.query(text);
  } finally {
    await client.end().finally(cancelTimer);
  }
}
