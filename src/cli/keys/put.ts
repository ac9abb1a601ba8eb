/** `holdfast put`: writes the value of a key. */
import { buffer } from 'node:stream/consumers';
import { type Bytes, utf8 } from '../../base/bytes.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';

export const command = new Command('put')
  .description(`write the value of a key

  holdfast put config/theme dark
  holdfast put certificates/web < web.pem

Without a value, it is read from standard input.`)
  .argument('<key>')
  .argument('[value]')
  .option('--json', 'print the revision of the change')
  .option(...URL_OPTION)
  .handle(async ({ key, value, ...values }) => {
    const bytes = value === undefined ? await readInput() : utf8(value);
    await using hf = await openClient(values);
    const put = { type: 'put', key: utf8(key), value: bytes } as const;
    const { header } = await hf.engine.txn({ success: [put] });
    if (values.json) console.log(JSON.stringify({ revision: header.revision }));
    return 0;
  });

async function readInput(): Promise<Bytes> {
  if (!process.stdin.isTTY) return await buffer(process.stdin);
  throw invalidArgument('name the value: holdfast put KEY VALUE');
}
