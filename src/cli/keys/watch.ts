/** `holdfast watch`: prints the changes of keys until it is stopped. */
import { text } from '../../base/bytes.ts';
import type { Event } from '../../kv/model/watch/watch.ts';
import { openToRead } from '../client-options.ts';
import { wholeNumber } from '../options.ts';
import { waitForStopSignal } from '../signals.ts';
import { keyCommand, rangeOf, toJson } from './key-options.ts';

export const command = keyCommand('watch')
  .description(`print the changes of a key

  holdfast watch config/theme
  holdfast watch orders/ --prefix --json

Each line has "put", a key and its value, or "delete" and a key, with tabs between them. Tabs and line breaks
in keys and values are not escaped; use --json for scripts.`)
  .option(
    '--from <revision>',
    'begin with the changes since this revision, unless compacted',
    wholeNumber(),
  )
  .handle(async ({ key, prefix, from: startRevision = 0, ...values }) => {
    const range = rangeOf(key, prefix);
    await using hf = await openToRead(values);
    await using watch = hf.engine.watch({ ...range, startRevision });
    await watch.created;
    const format = values.json ? jsonLine : plainLine;
    void waitForStopSignal().then(() => watch.close());
    for await (const { events } of watch) for (const event of events) console.log(format(event));
    return 0;
  });

function jsonLine({ type, kv }: Event): string {
  if (type === 'put') return JSON.stringify({ type, ...toJson(kv) });
  const { value: _, ...rest } = toJson(kv);
  return JSON.stringify({ type, ...rest });
}

function plainLine({ type, kv }: Event): string {
  return [type, text(kv.key), ...(type === 'put' ? [text(kv.value)] : [])].join('\t');
}
