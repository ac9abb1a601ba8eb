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

Guards reject locks from a new store, because its fencing tokens can't be compared with the old store's. The guard's error
message includes the old store's backend ID. This command assigns that ID to the new store and advances its tokens past all the
old ones. Afterward, restart the programs that use the store.

Only do this if the old store is permanently lost, because two stores with the same ID could grant the same lock twice.

New tokens are based on this machine's clock, so the clock must be correct. If the old store's tokens were ahead of the clock,
pass its highest token with --above.`)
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
