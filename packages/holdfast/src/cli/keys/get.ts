import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { print, printFields, printMessage, printValue } from '../output.ts';
import { keyCommand, readRecords } from './key-options.ts';

export const command = keyCommand('get')
  .description(`print the value of a key

  holdfast kv get config/theme
  holdfast kv get config/ --prefix

With --prefix each line has a key, a tab and its value. Control characters are escaped, except in a single value
that goes to a pipe or a file. The exit code is ${EXIT.free} if there is no such key.`)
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
    printMessage(`holdfast: there is no key ${JSON.stringify(key)}`);
    return EXIT.free;
  });
