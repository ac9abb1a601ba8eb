/** `holdfast store copy`: copies a store to another one, with any backends. */

import type { Backend } from '../../backend/contract.ts';
import { type Copied, type CopyOptions, copy } from '../../backend/copy.ts';
import { Command } from '../command.ts';
import { loadServerStores } from '../etcd-package.ts';
import { printResult } from '../output.ts';
import { describeStore, isRedis } from '../stores.ts';
import { adviseBackendId, isServerStore, openStore } from './open-store.ts';

export const command = new Command('copy')
  .description(`copy a store to another one, with any backends

  holdfast store copy ./locks etcd://10.0.0.1:2379
  holdfast store copy ./locks redis://10.0.0.1                      prints what to add to this URL from then on
  holdfast store copy etcd://acme%2Fadmin@127.0.0.1:2379 ./acme     a tenant, with its password in HOLDFAST_PASSWORD
  holdfast store copy --move POSTGRES_URL LOCKS_URL                 move the locks out of PostgreSQL, and keep the data there

Copies the records, and keeps held locks taken for the rest of their time. Tokens continue to rise. From one server to
another, it copies all keys and leases instead. First stop the programs that use the first store: if it changes during
the copy, the copy fails. The second one must be empty.

With --move, the PostgreSQL guard switches to the new backend and rejects everything from the old one. You can use the
new URL as it is. It's safe to interrupt a move, and to run it again.`)
  .argument('<from>')
  .argument('<to>')
  .option('--move', "also switch the first database's guard to the second store")
  .option('--into-non-empty', 'also if the second store has data')
  .option('--for-server', 'the second store is a new directory for holdfast server run')
  .option('--json', 'print {"records":40,"holders":2}, or between servers {"keys":40,"leases":2}')
  .handle(async ({ from, to, json, move, forServer = isServerStore(to), intoNonEmpty }) => {
    if (move) {
      const openTarget = () => openToFill(to, forServer);
      const moved = await (await import('./move.ts')).move({ from, to, openTarget, intoNonEmpty });
      const done = moved
        ? `Moved ${moved.records} records and ${moved.holders} holders`
        : 'The locks have already moved';
      const text = `${done}. Start your processes with their locks in ${describeStore(to)}`;
      printResult(json, text, moved ?? { records: 0, holders: 0 });
      return 0;
    }
    const copyStore: typeof copyRecords =
      forServer && isServerStore(from) ? (await loadServerStores()).copyKeys : copyRecords;
    const { backendId, ...counts } = await copyStore(from, to, { forServer, intoNonEmpty });
    const parts = Object.entries(counts).map(([what, count]) => `${count} ${what}`);
    const advice = backendId ? `. ${adviseBackendId(backendId)}` : '';
    printResult(json, `copied ${parts.join(' and ')}${advice}`, { ...counts, backendId });
    return 0;
  });

interface Options extends CopyOptions {
  readonly forServer: boolean;
}

type Summary = (Copied | { readonly keys: number; readonly leases: number }) & {
  /** Only if the users of the target must name it. */
  readonly backendId?: string | undefined;
};

const CREATE = { create: true };

async function copyRecords(from: string, to: string, options: Options): Promise<Summary> {
  await using source = await (isServerStore(from)
    ? (await loadServerStores()).openToCopy(from)
    : openStore(from));
  await using target = await openToFill(to, options.forServer);
  const copied = await copy(source, target, options);
  return isRedis(to) ? { ...copied, backendId: (await target.status()).backendId } : copied;
}

async function openToFill(url: string, forServer: boolean): Promise<Backend> {
  return await (forServer
    ? (await loadServerStores()).openAsBackend(url, CREATE)
    : openStore(url, CREATE));
}
