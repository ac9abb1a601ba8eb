/** `holdfast store verify`: checks every record of a store. */
import { statSync } from 'node:fs';
import { invalidArgument } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { printResult } from '../output.ts';
import { verifyStore } from './formats.ts';

export const command = new Command('verify')
  .description(`check every record of a store

  holdfast store verify ./locks

The directory is ./holdfast-data by default. No other process may use it at the same time. The exit code is 0 if all
records are intact; otherwise the output says what is damaged. Changes nothing.`)
  .argument('[directory]')
  .option('--json', 'print what was found, such as {"revision":33,"epochNumber":0,"records":40,…}')
  .handle(async ({ directory: place = './holdfast-data', ...values }) => {
    if (statSync(place, { throwIfNoEntry: false })?.isFile()) {
      const text = `${place} is a file: name the directory of a store. To check a backup, restore it; for a proof, see holdfast witness verify`;
      throw invalidArgument(text);
    }
    const found = await verifyStore(pathOf(place));
    const facts = Object.entries(found).map(([name, value]) => `${name} ${value}`);
    printResult(values.json, `${place}: sound, ${facts.join(', ')}`, found);
    return 0;
  });
