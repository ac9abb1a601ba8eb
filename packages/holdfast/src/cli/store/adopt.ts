import { invalidArgument } from '../../model/errors.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { isRedis } from '../stores.ts';
import { beginEpoch } from './begin-epoch.ts';
import { adviseBackendId } from './open-store.ts';

export const command = new Command('adopt')
  .description(`Make a new store take over for one that was lost

  holdfast store adopt ./locks 5f0c93b1a4e7d260

If you lose a store and start over with an empty one, guards reject your locks, because they can't compare fencing
tokens from different stores. Each store is identified by a backend ID, and you'll find the old ID in the guard's error
message.

This command gives the new store that ID and advances its tokens past the old ones. Afterward, restart the programs that
use the store.

Only do this if the old store is permanently lost, because two stores with the same ID could grant the same lock twice.

The new store calculates its next token from the current time, so this machine's clock must be correct.

The clock-based tokens can still be too low, for example if the old store once ran with its clock set in the future. In
that case, pass the old store's highest token with --above. If you only find out later, from stale-token errors, run
holdfast store advance.`)
  .argument('<store>')
  .argument('<backend-id>')
  .option(...ABOVE_OPTION)
  .option('--json', 'Output JSON, such as {"backendId":"5f0c93b1a4e7d260","above":22020974584102}')
  .handle(async ({ store, 'backend-id': name, ...values }) => {
    if (!/^[\w.:-]{1,64}$/.test(name)) {
      throw invalidArgument(
        `${JSON.stringify(name)} is not a valid backend ID. Copy the ID from the guard's error message.`,
      );
    }
    const above = await beginEpoch(store, { backendId: name, above: values.above });
    const text = `${store} now has the backend ID ${name}, with tokens above ${above}. Restart the programs that use it.`;
    const advice = isRedis(store) ? ` ${adviseBackendId(name)}` : '';
    printResult(values.json, text + advice, { backendId: name, above });
    return 0;
  });
