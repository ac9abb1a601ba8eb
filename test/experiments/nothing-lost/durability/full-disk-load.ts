/**
 * Uses a store on a full disk. It reads commands from its parent on stdin, and reports on stdout:
 *
 * - `p INDEX`, `d INDEX`: a put or delete was acknowledged.
 * - `done JSON`: a command finished, with these counts.
 * - `e MESSAGE`: an error occurred that a full disk must not cause.
 */
import { writeSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { LocksWriter, SESSION } from '#support/locks-writer.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { segmentsIn } from '../../../../packages/holdfast/src/storage/file/files.ts';

export type Command =
  /** Puts keys, starting at index `from`, until the disk is full. */
  | { readonly do: 'fill'; readonly from: number }
  /**
   * Runs the operations that must work on a full disk, including deleting the keys between `from`
   * and `to`.
   */
  | ({ readonly do: 'work' } & Workload)
  /** Puts large values, eight at a time, until they're rejected, and then deletes them. */
  | { readonly do: 'put-large' }
  /** Puts `count` keys, starting at index `from`, once there's free space again. */
  | { readonly do: 'recover'; readonly from: number; readonly count: number }
  | { readonly do: 'close' };

export interface Workload {
  readonly from: number;
  readonly to: number;
  readonly forMs: number;
  /** Stops early once this many keys have been deleted and the journal has reached this segment. */
  readonly goal?: { readonly deletes: number; readonly segment: number };
}

export interface Counts {
  readonly [name: string]: number;
}

const [, , directory = '', unresponsiveSocket] = process.argv;
const VALUE = 'x'.repeat(2_000);
const LARGE = 'x'.repeat(1_000_000);
const RECOVERY_MS = 10_000;

function report(line: string): void {
  writeSync(1, `${line}\n`);
}

/** Returns false if the store rejects the put because the disk is full. */
async function put(writer: LocksWriter, key: string, value = VALUE): Promise<boolean> {
  try {
    await writer.write(key, value);
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'no-space')) return false;
    throw error;
  }
}

async function fill(writer: LocksWriter, from: number): Promise<Counts> {
  for (let i = 0; i < 100; i++) {
    // Use both kinds of session, because renewing a `ttl` session has to write to the disk.
    const { id: session } = await writer.owner.call('open', {
      ...SESSION,
      life: i % 2 ? 'process' : 'ttl',
    });
    const operations = [
      { type: 'request', id: 1, names: ['queue'], mode: 'exclusive', wait: true },
    ] as const;
    await writer.owner.call('apply', { session, number: 1, operations });
  }
  let next = from;
  const worker = async (): Promise<void> => {
    for (let index = next++; await put(writer, `key/${index}`); index = next++)
      report(`p ${index}`);
  };
  await Promise.all(Array.from({ length: 8 }, worker));
  return { next };
}

async function runWorkload(
  writer: LocksWriter,
  { from, to, forMs, goal }: Workload,
): Promise<Counts> {
  const { owner } = writer;
  const counts = { deletes: 0, renewals: 0, refusals: 0 };
  const endMs = performance.now() + forMs;
  const readQueue = async () => (await owner.call('queues', { exactly: ['queue'] })).items[0]!;
  const { holders, waiters } = await readQueue();
  await owner.call('end', holders[0]!.session);
  if ((await readQueue()).holders[0]?.token !== waiters[0]!.token)
    throw new Error('the lock was not handed over');
  for (let index = from; performance.now() < endMs; index++) {
    if (index < to) {
      await writer.write(`key/${index}`, null);
      report(`d ${index}`);
      counts.deletes++;
    }
    await owner.call('renew', waiters[counts.renewals++ % waiters.length]!.session);
    // Try to put more data than the delete freed, so that the store stays full.
    if (!(await put(writer, `filler/${from}/${index}`, VALUE + VALUE))) counts.refusals++;
    const isEnough = goal && counts.refusals > 0 && counts.deletes >= goal.deletes;
    if (isEnough && segmentsIn(directory).at(-1)!.number >= goal.segment) break;
  }
  return counts;
}

async function putLarge(writer: LocksWriter): Promise<Counts> {
  let [next, accepted] = [0, 0];
  const worker = async (): Promise<void> => {
    while (await put(writer, `large/${next++}`, LARGE)) accepted++;
  };
  await Promise.all(Array.from({ length: 8 }, worker));
  for (let index = 0; index < next; index++) await writer.write(`large/${index}`, null);
  return { accepted };
}

async function recover(writer: LocksWriter, from: number, count: number): Promise<Counts> {
  // Retry for a while, because the file system may be slow to free the space of deleted files.
  const endMs = performance.now() + RECOVERY_MS;
  while (!(await put(writer, 'large/again', LARGE)) && performance.now() < endMs) await pause(50);
  let accepted = 0;
  for (let index = from; index < from + count; index++) {
    if (!(await put(writer, `key/${index}`))) continue;
    report(`p ${index}`);
    accepted++;
  }
  return { accepted };
}

async function execute(writer: LocksWriter, command: Command): Promise<Counts> {
  if (command.do === 'fill') return fill(writer, command.from);
  if (command.do === 'work') return runWorkload(writer, command);
  if (command.do === 'put-large') return putLarge(writer);
  if (command.do === 'recover') return recover(writer, command.from, command.count);
  await writer.close();
  return {};
}

async function run(): Promise<void> {
  const writer = await LocksWriter.open(directory, { unresponsiveSocket });
  report('done {}');
  for await (const line of createInterface({ input: process.stdin })) {
    report(`done ${JSON.stringify(await execute(writer, JSON.parse(line) as Command))}`);
  }
}

run().catch((error: unknown) => {
  report(`e ${String(error).split('\n')[0]}`);
  process.exit(9);
});
