/** `holdfast kv put`: writes the value of a key. */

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
  .description(`write the value of a key

  holdfast kv put config/theme dark
  holdfast kv put certificates/web < web.pem

Without a value, it is read from standard input. Values are text.`)
  .argument('<key>')
  .argument('[value]')
  .option('--json', 'print the version of the record')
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
  if (process.stdin.isTTY) throw invalidArgument('name the value: holdfast kv put KEY VALUE');
  const bytes = await buffer(process.stdin);
  if (isUtf8(bytes)) return bytes.toString();
  throw invalidArgument(
    'the value is not text in UTF-8: encode binary data, for example as base64',
  );
}
