/** `holdfast store verify`: checks every record in a store for corruption. */
import { statSync } from 'node:fs';
import { verifyStore } from '../../backend/directory/maintenance.ts';
import { invalidArgument } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { printResult } from '../output.ts';

export const command = new Command('verify')
  .description(`Check every record in a store for corruption

  holdfast store verify ./locks

The directory must not be in use by another process. Exits with 0 if all records are intact, and otherwise reports what's damaged. The store isn't modified.`)
  .argument('<directory>')
  .option('--json', 'Output JSON, such as {"lastToken":33,"records":40,…}')
  .handle(async ({ directory: place, ...values }) => {
    if (statSync(place, { throwIfNoEntry: false })?.isFile()) {
      const text = `${place} is a file, but this command expects a store's directory. To check a backup, restore it. To check a proof, use holdfast witness verify.`;
      throw invalidArgument(text);
    }
    const found = await verifyStore(pathOf(place));
    const facts = Object.entries(found).map(([name, value]) => `${name} ${value}`);
    printResult(values.json, `${place}: intact, ${facts.join(', ')}`, found);
    return 0;
  });
