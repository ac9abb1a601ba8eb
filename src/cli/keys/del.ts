/** `holdfast del`: deletes keys. */
import { parseArgs } from 'node:util';
import { openToRead } from '../client-options.ts';
import type { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { KEY_OPTIONS, KEY_USAGE, rangeOf } from './key-options.ts';

export const command: Command = {
  about: 'delete a key',
  usage: `holdfast del: delete a key

  holdfast del config/theme
  holdfast del config/ --prefix

${KEY_USAGE}

The exit code is ${EXIT.free} if there is no such key. To end a lock, use "holdfast break" instead.`,
  async run(args) {
    const parsed = parseArgs({ args: [...args], options: KEY_OPTIONS, allowPositionals: true });
    const range = rangeOf(parsed.positionals, parsed.values.prefix);
    await using hf = await openToRead(parsed.values);
    const { results, header } = await hf.engine.txn({ success: [{ type: 'delete', ...range }] });
    const [result] = results;
    const deleted = result?.type === 'delete' ? result.deleted : 0;
    if (parsed.values.json) console.log(JSON.stringify({ deleted, revision: header.revision }));
    else console.error(`holdfast: deleted ${deleted} ${deleted === 1 ? 'key' : 'keys'}`);
    return deleted > 0 ? 0 : EXIT.free;
  },
};
