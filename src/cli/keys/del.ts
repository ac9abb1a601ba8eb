/** `holdfast del`: deletes keys. */
import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { keyCommand, rangeOf } from './key-options.ts';

export const command = keyCommand('del')
  .description(`delete a key

  holdfast del config/theme
  holdfast del config/ --prefix

The exit code is ${EXIT.free} if there is no such key. To end a lock, use "holdfast break" instead.`)
  .handle(async ({ key, prefix, ...values }) => {
    const range = rangeOf(key, prefix);
    await using hf = await openToRead(values);
    const { results, header } = await hf.engine.txn({ success: [{ type: 'delete', ...range }] });
    const [result] = results;
    const deleted = result?.type === 'delete' ? result.deleted : 0;
    if (values.json) console.log(JSON.stringify({ deleted, revision: header.revision }));
    else console.error(`holdfast: deleted ${deleted} ${deleted === 1 ? 'key' : 'keys'}`);
    return deleted > 0 ? 0 : EXIT.free;
  });
