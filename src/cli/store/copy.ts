/** `holdfast copy`: copies a store to another one, with any engines. */
import { parseArgs } from 'node:util';
import { copy } from '../../engine/copy.ts';
import { invalidArgument } from '../../model/errors.ts';
import { type Command, openExisting, openPatiently, printResult } from '../command.ts';

export const command: Command = {
  about: 'copy a store to another one, with any engines',
  usage: `holdfast copy: copy a store to another one

  holdfast copy ./locks etcd://10.0.0.1:2379
  holdfast copy etcd://acme%2Fadmin@127.0.0.1:2379 ./acme     a tenant, with its password in HOLDFAST_PASSWORD

  --into-non-empty  also if the second store has keys
  --json            print {"keys":40,"leases":2}

Copies keys, leases and the queues of locks, and raises the era, so that tokens continue to rise. First stop the
programs that use the first store: if it changes during the copy, the copy fails. The second one must be empty.`,
  async run(args) {
    const { values, positionals } = parseArgs({
      args: [...args],
      options: { 'into-non-empty': { type: 'boolean' }, json: { type: 'boolean' } },
      allowPositionals: true,
    });
    const [from, to, ...more] = positionals;
    if (!from || !to || more.length > 0) {
      throw invalidArgument('name both stores: holdfast copy FROM TO');
    }
    await using source = await openExisting(from);
    await using target = await openPatiently(to);
    const intoNonEmpty = values['into-non-empty'] === true;
    const { keys, leases } = await copy(source, target, { intoNonEmpty });
    printResult(values.json, `copied ${keys} keys and ${leases} leases`, { keys, leases });
    return 0;
  },
};
