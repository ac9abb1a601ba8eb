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
import { type FileKv, openFileKv } from '../../../../packages/etcd/src/kv/file/kv.ts';
import { utf8 } from '../../../../packages/holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { segmentsIn } from '../../../../packages/holdfast/src/storage/file/files.ts';

export type Command =
  /** Puts keys from `from` on until the disk is full. */
  | { readonly do: 'fill'; readonly from: number }
  /**
   * All operations that must keep working while the disk is full; deletes the keys `from` to `to`.
   */
  | ({ readonly do: 'work' } & Work)
  /** Makes eight large puts at a time until some are refused, then frees their space. */
  | { readonly do: 'put-large' }
  /** After space is available again: clears the alarm and puts `count` keys from `from` on. */
  | { readonly do: 'recover'; readonly from: number; readonly count: number }
  | { readonly do: 'close' };

export interface Work {
  readonly from: number;
  readonly to: number;
  readonly forMs: number;
  /** Ends the work earlier, after this many deletions and in this segment of the journal. */
  readonly goal?: { readonly deletes: number; readonly segment: number };
}

export interface Counts {
  readonly [name: string]: number;
}

const [, , directory = '', unresponsiveSocket] = process.argv;
const VALUE = new Uint8Array(2_000).fill(7);
const LARGE = new Uint8Array(2 ** 20).fill(7);
const RECOVERY_MS = 10_000;
const LEASE_TTL_MS = 3_600_000;

function fullDiskKey(index: number): Uint8Array {
  return utf8(`key/${String(index).padStart(7, '0')}`);
}

function report(line: string): void {
  writeSync(1, `${line}\n`);
}

/** Returns false if the store refuses the put for lack of space. */
async function put(kv: FileKv, key: Uint8Array, value: Uint8Array): Promise<boolean> {
  try {
    await kv.txn({ success: [{ type: 'put', key, value }] });
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'no-space')) return false;
    throw error;
  }
}

/** Returns false if the store was faster. On a full disk it removes old history by itself. */
async function compact(kv: FileKv, revision: number): Promise<boolean> {
  try {
    await kv.compact(revision);
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'compacted')) return false;
    throw error;
  }
}

async function fill(kv: FileKv, from: number): Promise<Counts> {
  const lease = await kv.grantLease({ ttlMs: LEASE_TTL_MS });
  for (let i = 0; i < 100; i++) await kv.grantLease({ ttlMs: LEASE_TTL_MS });
  await kv.txn({
    success: [{ type: 'put', key: utf8('held'), value: VALUE, lease: lease.id }],
  });
  let next = from;
  const worker = async (): Promise<void> => {
    for (let index = next++; await put(kv, fullDiskKey(index), VALUE); index = next++) {
      report(`p ${index}`);
    }
  };
  await Promise.all(Array.from({ length: 8 }, worker));
  return { next };
}

async function work(kv: FileKv, { from, to, forMs, goal }: Work): Promise<Counts> {
  const counts = { deletes: 0, renewals: 0, revokes: 0, compactions: 0, refusals: 0, alarms: 0 };
  const endMs = performance.now() + forMs;
  const leases = await kv.operator.leases();
  let hasReachedGoal = false;
  const isOver = (): boolean => hasReachedGoal || performance.now() > endMs;
  const deletes = async (): Promise<void> => {
    for (let index = from; index < to && !isOver(); index++) {
      await kv.txn({ success: [{ type: 'delete', key: fullDiskKey(index) }] });
      report(`d ${index}`);
      counts.deletes++;
    }
  };
  const renewals = async (): Promise<void> => {
    for (let i = 0; !isOver(); i++) {
      await kv.keepAlive(leases[i % (leases.length - 1)]!);
      counts.renewals++;
      // These calls never wait for the disk, so they'd hog the CPU without a delay.
      await pause(1);
    }
  };
  const others = async (): Promise<void> => {
    if (leases.length > 5) {
      await kv.revokeLease(leases.at(-1)!);
      counts.revokes++;
    }
    while (!isOver()) {
      if (!(await put(kv, utf8('refused'), VALUE))) counts.refusals++;
      // Each change of an alarm is a small batch in the journal. Many of them fill one segment
      // after another.
      await kv.operator.arm('corrupt');
      await kv.operator.disarm('corrupt');
      counts.alarms += 2;
      hasReachedGoal =
        goal !== undefined &&
        counts.deletes >= goal.deletes &&
        segmentsIn(directory).at(-1)!.number >= goal.segment;
      if (counts.alarms % 500 !== 0) continue;
      const { header, compactRevision } = await kv.status();
      if (header.revision <= compactRevision + 1) continue;
      if (await compact(kv, compactRevision + 1)) counts.compactions++;
    }
  };
  await Promise.all([deletes(), renewals(), others()]);
  return counts;
}

async function putLarge(kv: FileKv): Promise<Counts> {
  let accepted = 0;
  // New keys each time: the space of former versions is used again.
  for (let isFull = false, round = 0; !isFull; round++) {
    const keys = Array.from({ length: 8 }, (_, i) => utf8(`large/${round}/${i}`));
    const answers = await Promise.all(keys.map((key) => put(kv, key, LARGE)));
    accepted += answers.filter((one) => one).length;
    isFull = answers.includes(false);
  }
  const large = { key: utf8('large/'), end: utf8('large0') };
  const { header } = await kv.txn({ success: [{ type: 'delete', ...large }] });
  await kv.compact(header.revision, { physical: true });
  await kv.operator.disarm('no-space');
  return { accepted };
}

async function recover(kv: FileKv, from: number, count: number): Promise<Counts> {
  // A file system may release the space of removed files with a delay.
  const endMs = performance.now() + RECOVERY_MS;
  const { header } = await kv.status();
  await kv.compact(header.revision, { physical: true });
  do await kv.operator.disarm('no-space');
  while (!(await put(kv, utf8('refused'), VALUE)) && performance.now() < endMs);
  let accepted = 0;
  for (let index = from; index < from + count; index++) {
    if (!(await put(kv, fullDiskKey(index), VALUE))) continue;
    report(`p ${index}`);
    accepted++;
  }
  return { accepted };
}

async function execute(kv: FileKv, command: Command): Promise<Counts> {
  if (command.do === 'fill') return fill(kv, command.from);
  if (command.do === 'work') return work(kv, command);
  if (command.do === 'put-large') return putLarge(kv);
  if (command.do === 'recover') return recover(kv, command.from, command.count);
  await kv.close();
  return {};
}

async function run(): Promise<void> {
  const kv = await openFileKv(directory, {
    quotaBytes: 0,
    retainRevisions: 0,
    retainBytes: 0,
    role: 'shared',
    unresponsiveSocket,
  });
  report('done {}');
  for await (const line of createInterface({ input: process.stdin })) {
    const counts = await execute(kv, JSON.parse(line) as Command);
    report(`done ${JSON.stringify(counts)}`);
  }
}

run().catch((error: unknown) => {
  report(`e ${String(error).split('\n')[0]}`);
  process.exit(9);
});
