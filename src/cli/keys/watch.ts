/** `holdfast watch`: prints the changes of keys until it is stopped. */
import { parseArgs } from 'node:util';
import { text } from '../../base/bytes.ts';
import type { Event } from '../../model/watch/watch.ts';
import { openToRead } from '../client-options.ts';
import { type Command, wholeNumber } from '../command.ts';
import { waitForStopSignal } from '../signals.ts';
import { KEY_OPTIONS, KEY_USAGE, rangeOf, toJson } from './key-options.ts';

export const command: Command = {
  about: 'print the changes of a key',
  usage: `holdfast watch: print the changes of a key until Ctrl-C

  holdfast watch config/theme
  holdfast watch orders/ --prefix --json

  --from REVISION        begin with the changes since this revision; fails if it is compacted
${KEY_USAGE}

Each line has "put", a key and its value, or "delete" and a key, with tabs between them. Tabs and line breaks
in keys and values are not escaped; use --json for scripts.`,
  async run(args) {
    const options = { ...KEY_OPTIONS, from: { type: 'string', default: '0' } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const startRevision = wholeNumber('--from', values.from);
    const range = rangeOf(positionals, values.prefix);
    await using hf = await openToRead(values);
    await using watch = hf.engine.watch({ ...range, startRevision });
    await watch.created;
    const format = values.json ? jsonLine : plainLine;
    void waitForStopSignal().then(() => watch.close());
    for await (const { events } of watch) for (const event of events) console.log(format(event));
    return 0;
  },
};

function jsonLine({ type, kv }: Event): string {
  if (type === 'put') return JSON.stringify({ type, ...toJson(kv) });
  const { value: _, ...rest } = toJson(kv);
  return JSON.stringify({ type, ...rest });
}

function plainLine({ type, kv }: Event): string {
  return [type, text(kv.key), ...(type === 'put' ? [text(kv.value)] : [])].join('\t');
}
