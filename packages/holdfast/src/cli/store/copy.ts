/** `holdfast store copy`: copies a store to another one, with any engines. */

import { type Copied, type CopyOptions, copy } from '../../engine/copy.ts';
import { Command } from '../command.ts';
import { loadServerStores } from '../etcd-package.ts';
import { printResult } from '../output.ts';
import { isRedis } from '../stores.ts';
import { adviseAuthority, isServerStore, openStore } from './open-store.ts';

export const command = new Command('copy')
  .description(`copy a store to another one, with any engines

  holdfast store copy ./locks etcd://10.0.0.1:2379
  holdfast store copy ./locks redis://10.0.0.1                      prints what to add to this URL from then on
  holdfast store copy etcd://acme%2Fadmin@127.0.0.1:2379 ./acme     a tenant, with its password in HOLDFAST_PASSWORD

Copies the records, and keeps held locks taken for the rest of their time. Tokens continue to rise. From one server to
another, it copies all keys and leases instead. First stop the programs that use the first store: if it changes during
the copy, the copy fails. The second one must be empty.`)
  .argument('<from>')
  .argument('<to>')
  .option('--into-non-empty', 'also if the second store has data')
  .option('--for-server', 'the second store is a new directory for holdfast server run')
  .option('--json', 'print {"records":40,"holders":2}, or between servers {"keys":40,"leases":2}')
  .handle(async ({ from, to, json, forServer = isServerStore(to), intoNonEmpty }) => {
    const copyStore: typeof copyRecords =
      forServer && isServerStore(from) ? (await loadServerStores()).copyKeys : copyRecords;
    const { authority, ...counts } = await copyStore(from, to, { forServer, intoNonEmpty });
    const parts = Object.entries(counts).map(([what, count]) => `${count} ${what}`);
    const advice = authority ? `. ${adviseAuthority(authority)}` : '';
    printResult(json, `copied ${parts.join(' and ')}${advice}`, { ...counts, authority });
    return 0;
  });

interface Options extends CopyOptions {
  readonly forServer: boolean;
}

type Summary = (Copied | { readonly keys: number; readonly leases: number }) & {
  /** Only if the users of the target must name it. */
  readonly authority?: string | undefined;
};

const CREATE = { create: true };

async function copyRecords(from: string, to: string, options: Options): Promise<Summary> {
  await using source = await (isServerStore(from)
    ? (await loadServerStores()).openToCopy(from)
    : openStore(from));
  await using target = await (options.forServer
    ? (await loadServerStores()).openAsEngine(to, CREATE)
    : openStore(to, CREATE));
  const copied = await copy(source, target, options);
  return isRedis(to) ? { ...copied, authority: (await target.status()).authority } : copied;
}
