/**
 * Delays one kind of disk operation at a time. Responses, reads, and watches must not reveal a
 * write until the last system call that makes it durable returns.
 *
 * The control reads the in-memory table, and must see the write too early.
 */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { strace } from './durability/supervisor.ts';
import type { VisibilityTimes } from './durability/visibility.ts';

const DELAY_MS = 300;

export const experiment: Experiment = {
  about: "on a slow disk, a write isn't visible or acknowledged until it's durable",
  needs: { strace: 'strace' },
  run,
};

/**
 * Where we inject a delay: before a sync, after a sync, and between a batch's write and its sync.
 */
const DELAYS = [
  ['fdatasync', 'delay_enter'],
  ['fdatasync', 'delay_exit'],
  ['pwrite64', 'delay_exit'],
] as const;

async function run(context: Context): Promise<Report> {
  const results: Record<string, number> = {};
  let early = 0;
  for (const [call, kind] of DELAYS) {
    const { acknowledgedMs, readMs, watchedMs } = measure(context, 'store', call, kind);
    const first = Math.min(acknowledgedMs, readMs, watchedMs);
    results[`${call} ${kind}: acknowledged after, ms`] = Math.round(acknowledgedMs);
    results[`${call} ${kind}: read after, ms`] = Math.round(readMs);
    results[`${call} ${kind}: watched after, ms`] = Math.round(watchedMs);
    if (first < DELAY_MS) early++;
  }
  const careless = measure(context, 'careless', 'fdatasync', 'delay_enter');
  const broke = careless.readMs < DELAY_MS;
  return {
    ok: early === 0 && broke,
    results: { 'delay, ms': DELAY_MS, ...results, 'seen too early': early },
    control: {
      what: 'reads the table in memory',
      'read after, ms': Math.round(careless.readMs),
      broke,
    },
  };
}

let runs = 0;

function measure({ scratch }: Context, mode: string, call: string, kind: string): VisibilityTimes {
  const path = join(scratch, `store-${runs++}`);
  const [command, ...flags] = [
    // Only delay calls on the journal, because opening a store makes many others.
    ...strace(call, `${kind}=${DELAY_MS * 1_000}`, join(path, 'journal-1-1')),
    process.execPath,
    bundled('test/experiments/nothing-lost/durability/visibility.ts'),
    mode,
    path,
  ];
  const ran = spawnSync(command!, flags, { encoding: 'utf8' });
  if (ran.status !== 0) throw new Error(`the process failed: ${ran.stderr}`);
  return JSON.parse(ran.stdout) as VisibilityTimes;
}
