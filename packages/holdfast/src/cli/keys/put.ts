/** `holdfast kv put`: sets a key's value. */

import { isUtf8 } from 'node:buffer';
import { buffer } from 'node:stream/consumers';
import { withLimits } from '../../client/limits.ts';
import { commit } from '../../client/primitives/transact.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { print } from '../output.ts';
import { LIMIT } from '../requests.ts';

export const command = new Command('put')
  .description(`Set a key's value

  holdfast kv put config/theme dark
  holdfast kv put certificates/web < web.pem

If you leave out the value, it's read from standard input. Values must be UTF-8 text.`)
  .argument('<key>')
  .argument('[value]')
  .option('--json', "Output the key's new version as JSON")
  .option(...URL_OPTION)
  .handle(async ({ key, value, ...values }) => {
    const text = value ?? (await readInput());
    await using locks = await openClient(values);
    const { version } = await withLimits(locks.context, LIMIT, (signal) =>
      commit(locks.context, (transaction) => transaction.put(key, text), signal),
    );
    if (values.json) print(JSON.stringify({ version }));
    return 0;
  });

async function readInput(): Promise<string> {
  if (process.stdin.isTTY)
    throw invalidArgument('Missing the value. Use holdfast kv put KEY VALUE.');
  const bytes = await buffer(process.stdin);
  if (isUtf8(bytes)) return bytes.toString();
  throw invalidArgument(
    "The value isn't valid UTF-8. Encode binary data first, for example as base64.",
  );
}
