/** `holdfast copy`: copies a store to another one, with any engines. */
import { copy } from '../../kv/copy.ts';
import { Command } from '../command.ts';
import { printResult } from '../options.ts';
import { openExisting, openPatiently } from '../stores.ts';

export const command = new Command('copy')
  .description(`copy a store to another one, with any engines

  holdfast copy ./locks etcd://10.0.0.1:2379
  holdfast copy etcd://acme%2Fadmin@127.0.0.1:2379 ./acme     a tenant, with its password in HOLDFAST_PASSWORD

Copies keys, leases and the queues of locks. Tokens continue to rise. First stop the
programs that use the first store: if it changes during the copy, the copy fails. The second one must be empty.`)
  .argument('<from>')
  .argument('<to>')
  .option('--into-non-empty', 'also if the second store has keys')
  .option('--json', 'print {"keys":40,"leases":2}')
  .handle(async ({ from, to, intoNonEmpty = false, ...values }) => {
    await using source = await openExisting(from);
    await using target = await openPatiently(to);
    const { keys, leases } = await copy(source, target, { intoNonEmpty });
    printResult(values.json, `copied ${keys} keys and ${leases} leases`, { keys, leases });
    return 0;
  });
