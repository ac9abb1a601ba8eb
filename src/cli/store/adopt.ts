/** `holdfast adopt`: lets a new store replace a lost one. */
import { parseArgs } from 'node:util';
import { systemClock } from '../../base/node/system.ts';
import { invalidArgument } from '../../model/errors.ts';
import { eraByClock } from '../../model/new-history.ts';
import { adoptAuthority } from '../../recipes/authority/authority-name.ts';
import { type Command, eraOption, openExisting, printResult } from '../command.ts';

export const command: Command = {
  about: 'let a new store replace one that is lost',
  usage: `holdfast adopt: let a new store replace one that is lost

  holdfast adopt ./locks 5f0c93b1a4e7d260

  --era-at-least N  the first era to use; see below
  --json            print {"authority":"5f0c93b1a4e7d260","era":2549}

Guards refuse the grants of a new store, because its tokens cannot be compared with those of the former
one. Their error message contains the name of the former store. This command gives the name to the new
store, and raises its tokens above all former ones. Afterwards restart the programs that use the store.

Use it only if the former store is lost for good: two stores with one name would grant the same lock twice.
The clock of this machine must be right. If an operator has ever raised the era, pass an era above every one
that was in use as --era-at-least.`,
  async run(args) {
    const { values, positionals } = parseArgs({
      args: [...args],
      options: { 'era-at-least': { type: 'string' }, json: { type: 'boolean' } },
      allowPositionals: true,
    });
    const [store, name, ...more] = positionals;
    if (!store || !name || more.length > 0) {
      throw invalidArgument('name the store and the authority: holdfast adopt STORE AUTHORITY');
    }
    const eraAtLeast = Math.max(eraOption(values), eraByClock(systemClock.wall()) + 1);
    await using engine = await openExisting(store);
    const { era } = await adoptAuthority(engine, name, eraAtLeast);
    const text = `${store} is now the authority ${name}, in era ${era}: restart the programs that use it`;
    printResult(values.json, text, { authority: name, era });
    return 0;
  },
};
