/** Mistakes that must not compile. An `@ts-expect-error` without an error is an error too. */
import type { Holdfast, LockClient } from 'holdfast';
import { HoldfastError } from 'holdfast';
import type pg from 'pg';

export async function misuse(holdfast: Holdfast<pg.PoolClient>, locks: LockClient): Promise<void> {
  const imports = holdfast.defineJob(
    'import',
    async (_payload: { file: string }, job) => {
      // @ts-expect-error The checkpoint has the wrong type.
      await job.saveCheckpoint({ page: 'one' });
      return 1;
    },
    { initialCheckpoint: { page: 0 } },
  );
  // @ts-expect-error The payload has the wrong type.
  await imports.enqueue({ file: 1 });
  // @ts-expect-error The payload is missing.
  await imports.enqueueMany([{ id: 'january' }]);
  // @ts-expect-error The result is a number.
  (await imports.enqueueAndWait({ file: 'a' })) satisfies string;

  // @ts-expect-error The option is misspelled.
  await imports.enqueue({ file: 'a' }, { orderKey: 'a' });
  // @ts-expect-error The option is misspelled.
  holdfast.defineJob('sync', () => {}, { retry: 5 });
  // @ts-expect-error The option is misspelled.
  await locks.withLock('report', () => {}, { timeout: '5s' });
  // @ts-expect-error The option is misspelled.
  await holdfast.withLock('seats/7', () => {}, { waitTimout: '5s' });

  // @ts-expect-error `tryAcquire` never waits.
  await locks.tryAcquire('report', { waitTimeout: '5s' });
  // @ts-expect-error An effect with `store` needs a payload.
  await holdfast.effect('charge/42', () => 1, { store: () => {} });
  // @ts-expect-error `follow` needs the option of the same name.
  await holdfast.follow('stock/9', () => {});
  // @ts-expect-error There's no such error code.
  HoldfastError.is(undefined, 'stale');
}
