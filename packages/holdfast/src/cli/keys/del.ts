/** `holdfast kv del`: deletes keys. */
import { withLimits } from '../../client/limits.ts';
import { commit } from '../../client/primitives/transact.ts';
import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { print, printMessage } from '../output.ts';
import { LIMIT } from '../requests.ts';
import { keyCommand, readRecords } from './key-options.ts';

export const command = keyCommand('del')
  .description(`Delete a key

  holdfast kv del config/theme
  holdfast kv del config/ --prefix

Keys are deleted in batches of 100, so larger deletes aren't atomic. Exits with ${EXIT.free} if the key doesn't exist. To
force-release a lock, use holdfast lock break instead.`)
  .handle(async ({ key, prefix, ...values }) => {
    await using locks = await openToRead(values);
    let deleted = 0;
    for await (const page of readRecords(locks, key, prefix)) {
      // We can't use `locks.transact`, because it rejects backends that aren't durable.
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
    else printMessage(`holdfast: Deleted ${deleted} ${deleted === 1 ? 'key' : 'keys'}.`);
    return deleted > 0 ? 0 : EXIT.free;
  });
