/** `holdfast put`: writes the value of a key. */
import { buffer } from 'node:stream/consumers';
import { parseArgs } from 'node:util';
import { type Bytes, utf8 } from '../../base/bytes.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openClient, URL_OPTION, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';
import { rangeOf } from './key-options.ts';

export const command: Command = {
  about: 'write the value of a key',
  usage: `holdfast put: write the value of a key

  holdfast put config/theme dark
  holdfast put certificates/web < web.pem

Without VALUE the value is read from standard input.

  --json                 print the revision of the change
${URL_USAGE}`,
  async run(args) {
    const options = { ...URL_OPTION, json: { type: 'boolean' } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const [key, value, ...more] = positionals;
    const range = rangeOf(key === undefined ? [] : [key, ...more], false);
    const bytes = value === undefined ? await readInput() : utf8(value);
    await using hf = await openClient(values);
    const put = { type: 'put', key: range.key, value: bytes } as const;
    const { header } = await hf.engine.txn({ success: [put] });
    if (values.json) console.log(JSON.stringify({ revision: header.revision }));
    return 0;
  },
};

async function readInput(): Promise<Bytes> {
  if (!process.stdin.isTTY) return await buffer(process.stdin);
  throw invalidArgument('name the value: holdfast put KEY VALUE');
}
