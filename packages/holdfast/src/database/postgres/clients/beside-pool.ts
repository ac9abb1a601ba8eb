/** Reaches the client's database even if its pool has no usable connection. */
import { onAbort } from '../../../base/abort.ts';
import type { Clock } from '../../../base/clock.ts';
import { connectLikePool, toPool } from '../../../postgres/driver.ts';
import { askUrgently } from '../../beside-pool.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { type Answer, type Driver, evaluate } from '../gate.ts';

export function evaluateUrgently(
  driver: Driver,
  clock: Clock,
  expression: string,
): Promise<Answer> {
  const besidePool = async (signal: AbortSignal): Promise<Answer> => {
    const { create, onConnect } = connectLikePool(await toPool(await driver.reveal!()));
    signal.throwIfAborted();
    const client = create();
    onAbort(signal, () => client.connection?.stream.destroy());
    // The running step rejects with the same error.
    client.on('error', () => {});
    try {
      await client.connect();
      await onConnect?.(client);
      const { rows }: Foreign = await client.query(`select (${expression})::text as answer`);
      return rows[0].answer;
    } finally {
      await client.end();
    }
  };
  const inPool = () => evaluate(driver, clock, expression);
  return askUrgently(clock, { inPool, besidePool: driver.reveal && besidePool });
}
