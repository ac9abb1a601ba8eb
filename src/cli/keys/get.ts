/** `holdfast get`: prints the value of a key. */
import { text } from '../../base/bytes.ts';
import type { Kv } from '../../kv/contract.ts';
import { type KeyRange, keyAfter } from '../../kv/model/range.ts';
import type { KeyValue } from '../../kv/model/transaction.ts';
import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { keyCommand, rangeOf, toJson } from './key-options.ts';

const PAGE = 1_000;

export const command = keyCommand('get')
  .description(`print the value of a key

  holdfast get config/theme
  holdfast get config/ --prefix

With --prefix each line has a key, a tab and its value. The exit code is ${EXIT.free} if there is no such key.`)
  .handle(async ({ key, prefix, json, ...values }) => {
    const range = rangeOf(key, prefix);
    await using hf = await openToRead(values);
    let count = 0;
    for await (const kv of read(hf.engine, range)) {
      count++;
      if (json) console.log(JSON.stringify(toJson(kv)));
      else if (prefix) console.log(`${text(kv.key)}\t${text(kv.value)}`);
      // Except on a terminal, the value is written unchanged, because it may be binary.
      else process.stdout.write(process.stdout.isTTY ? `${text(kv.value)}\n` : kv.value);
    }
    if (count > 0) return 0;
    console.error(`holdfast: there is no key ${JSON.stringify(key)}`);
    return EXIT.free;
  });

/** Reads in pages, so that a large range needs little memory. All pages are of one revision. */
async function* read(engine: Kv, { key, end }: KeyRange): AsyncGenerator<KeyValue> {
  let revision = 0;
  for (let next: Uint8Array | undefined = key; next; ) {
    const { kvs, more, header } = await engine.range({ key: next, end, limit: PAGE, revision });
    yield* kvs;
    revision ||= header.revision;
    const last = kvs.at(-1);
    next = more && last ? keyAfter(last.key) : undefined;
  }
}
