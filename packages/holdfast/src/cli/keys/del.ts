/** `holdfast kv del`: deletes keys. */
import { withLimits } from '../../client/limits.ts';
import { commit } from '../../client/primitives/transact.ts';
import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { print, printMessage } from '../output.ts';
import { LIMIT } from '../requests.ts';
import { keyCommand, readRecords } from './key-options.ts';

export const command = keyCommand('del')
  .description(`delete a key

  holdfast kv del config/theme
  holdfast kv del config/ --prefix

More than 100 keys are deleted in several steps.
The exit code is ${EXIT.free} if there is no such key. To end a lock, use "holdfast lock break" instead.`)
  .handle(async ({ key, prefix, ...values }) => {
    await using locks = await openToRead(values);
    let deleted = 0;
    for await (const page of readRecords(locks, key, prefix)) {
      // `locks.transact` would refuse a backend that is not durable.
      await withLimits(locks.context, LIMIT, (signal) =>
        commit(
          locks.context,
          (transaction) => {
            for (const record of page) transaction.delete(record.key);
          },
          signal,
        ),
      );
      deleted += page.length;
    }
    if (values.json) print(JSON.stringify({ deleted }));
    else printMessage(`holdfast: deleted ${deleted} ${deleted === 1 ? 'key' : 'keys'}`);
    return deleted > 0 ? 0 : EXIT.free;
  });
