import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { print, printFields, printMessage, printValue } from '../output.ts';
import { keyCommand, readRecords } from './key-options.ts';

export const command = keyCommand('get')
  .description(`Print a key's value

  holdfast kv get config/theme
  holdfast kv get config/ --prefix

With --prefix, each line has a key and its value, separated by a tab. Control characters, such as newlines, are escaped.
To get a value without escaping, leave out --prefix and redirect the output to a file or pipe.

Exits with ${EXIT.free} if the key doesn't exist.`)
  .handle(async ({ key, prefix, json, ...values }) => {
    await using locks = await openToRead(values);
    let count = 0;
    for await (const page of readRecords(locks, key, prefix)) {
      count += page.length;
      for (const record of page) {
        if (json) print(JSON.stringify(record));
        else if (prefix) printFields([record.key, record.value]);
        else printValue(record.value);
      }
    }
    if (count > 0) return 0;
    printMessage(`holdfast: Key ${JSON.stringify(key)} doesn't exist.`);
    return EXIT.free;
  });
