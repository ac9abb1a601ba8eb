/** `holdfast store copy`: copies one store to another, even across backend types. */

import { type Copied, type CopyOptions, copy } from '../../backend/copy.ts';
import { countNoun } from '../../operator/advice.ts';
import { Command } from '../command.ts';
import { printResult } from '../output.ts';
import { isRedis } from '../stores.ts';
import { adviseBackendId, openStore } from './open-store.ts';

export const command = new Command('copy')
  .description(`Copy one store to another, even across backend types

  holdfast store copy ./locks etcd://10.0.0.1:2379
  holdfast store copy ./locks redis://10.0.0.1
  holdfast store copy redis://10.0.0.1 mysql://app@db/shop
  holdfast store copy --move POSTGRES_URL LOCKS_URL   # move only the locks out of PostgreSQL

Stop the programs that use the source first, because the copy fails if the source changes. The destination must be empty.

The command copies all of Holdfast's records. Held locks stay held until they would have expired, and fencing tokens
keep increasing.

Use --move if one PostgreSQL database holds both your tables and your locks, and you want to move only the locks. The
guard that protects your tables then accepts locks from the new backend and rejects all locks from the old one. It's
safe to interrupt a move and run it again.

After a copy to Redis, the command prints a parameter that your programs must add to their Redis URL. After --move,
they use the destination's URL exactly as you gave it to this command.`)
  .argument('<from>')
  .argument('<to>')
  .option('--move', "Make the source database's guard accept locks only from the destination")
  .option('--into-non-empty', 'Copy even if the destination already has data')
  .option('--json', 'Output JSON, such as {"records":40,"holders":2}')
  .handle(async ({ from, to, json, move, intoNonEmpty }) => {
    if (move) {
      const openTarget = () => openStore(to, CREATE);
      const moved = await (await import('./move.ts')).move({ from, to, openTarget, intoNonEmpty });
      const done = moved
        ? `Moved ${describeCounts({ records: moved.records, holders: moved.holders })}`
        : 'The locks have already moved';
      // We can't print the URL, because it may contain secrets, and it might not work without them.
      const text = `${done}. Start your processes with the destination as their lock backend. Use the same URL that you gave this command, including any parameters.`;
      printResult(json, text, moved ?? { records: 0, holders: 0 });
      return 0;
    }
    const { backendId, ...counts } = await copyStore(from, to, { intoNonEmpty });
    const advice = backendId ? ` ${adviseBackendId(backendId)}` : '';
    printResult(json, `Copied ${describeCounts(counts)}.${advice}`, { ...counts, backendId });
    return 0;
  });

interface Summary extends Copied {
  /** Only set if clients have to put this ID in the destination's URL. */
  readonly backendId?: string | undefined;
}

const CREATE = { create: true };

/** Turns `{ records: 3, holders: 1 }` into "3 records and 1 holder". */
function describeCounts(counts: Readonly<Record<string, number>>): string {
  return Object.entries(counts)
    .map(([plural, count]) => countNoun(count, plural.slice(0, -1)))
    .join(' and ');
}

async function copyStore(from: string, to: string, options: CopyOptions): Promise<Summary> {
  await using source = await openStore(from);
  await using target = await openStore(to, CREATE);
  const copied = await copy(source, target, options);
  return isRedis(to) ? { ...copied, backendId: (await target.status()).backendId } : copied;
}
