import { invalidArgument } from '../../model/errors.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { isRedis } from '../stores.ts';
import { beginEpoch } from './begin-epoch.ts';
import { adviseBackendId } from './open-store.ts';

export const command = new Command('adopt')
  .description(`let a new store replace one that is lost

  holdfast store adopt ./locks 5f0c93b1a4e7d260

Guards refuse the grants of a new store, because its tokens cannot be compared with those of the former
one. Their error message contains the name of the former store. This command gives the name to the new
store, and raises its tokens above all former ones. Afterwards restart the programs that use the store.

Use it only if the former store is lost for good: two stores with one name would grant the same lock twice.
The clock of this machine must be right. If the former store was ahead of it, pass its highest token as --above.`)
  .argument('<store>')
  .argument('<backend-id>')
  .option(...ABOVE_OPTION)
  .option('--json', 'print {"backendId":"5f0c93b1a4e7d260","above":22020974584102}')
  .handle(async ({ store, 'backend-id': name, ...values }) => {
    if (!/^[\w.:-]{1,64}$/.test(name)) {
      throw invalidArgument(
        `${JSON.stringify(name)} is not a backend ID: take it from the guard's error message`,
      );
    }
    const above = await beginEpoch(store, { backendId: name, above: values.above });
    const text = `${store} now has the backend ID ${name}, with tokens above ${above}: restart the programs that use it`;
    const advice = isRedis(store) ? `. ${adviseBackendId(name)}` : '';
    printResult(values.json, text + advice, { backendId: name, above });
    return 0;
  });
