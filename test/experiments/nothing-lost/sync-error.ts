/**
 * Makes a write, sync, rename, or unlink fail, either once or from that point on. After a failed
 * sync, the store must stop acknowledging writes, and the process must survive and report the
 * error. The reopened store must contain every acknowledged write.
 *
 * The control treats errors as successes, and must lose data.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { LocksWriter, SMALL_SEGMENT_BYTES, type WriterOptions } from '#support/locks-writer.ts';
import type { SyncThread } from '../../../packages/holdfast/src/storage/file/journal/sync-policy.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import type { Script } from './durability/child.ts';
import { inParallel } from './durability/in-parallel.ts';
import { type RunResult, start, strace, verify } from './durability/supervisor.ts';

const CALLS = ['pwrite64', 'fdatasync', 'fsync', 'rename', 'unlink', 'symlink'] as const;
const ERRORS = ['EIO', 'ENOSPC'] as const;
const SYNC_THREADS: readonly SyncThread[] = ['pool', 'main'];
const PUTS = 50;
/**
 * It takes about 110 puts to reach the fourth `unlink`. The other system calls reach their fourth
 * call much sooner.
 */
const PUTS_FOR_UNLINK = 150;
/**
 * A short run normally fails the fourth call of each kind, and these are the exceptions. A process
 * only creates one symlink, and its third rename is the one that completes a checkpoint.
 */
const FEW: { readonly [call: string]: readonly number[] | undefined } = {
  symlink: [1],
  rename: [3, 4],
};
/** We consider the process hung if it runs for longer than this. */
const RUN_MS_MAX = 100_000;
const SIZES: WriterOptions = {
  segmentBytes: SMALL_SEGMENT_BYTES,
  checkpointEveryBytes: 2 ** 13,
};

export const experiment: Experiment = {
  about:
    'after a disk failure, a store stops acknowledging writes and keeps the ones it acknowledged',
  needs: { strace: 'strace' },
  run,
};

interface Failure {
  readonly call: string;
  readonly error: string;
  /**
   * Selects the calls that fail, in strace's notation: `3` for the third, `3+` for the third and
   * all after it.
   */
  readonly when: string;
  readonly syncThread: SyncThread;
}

interface Tally {
  runs: number;
  failures: number;
  acknowledged: number;
  lost: number;
  reused: number;
  acknowledgedAfterError: number;
  died: number;
  hung: number;
  refused: number;
  readonly codes: Set<string>;
}

function newTally(): Tally {
  return {
    runs: 0,
    failures: 0,
    acknowledged: 0,
    lost: 0,
    reused: 0,
    acknowledgedAfterError: 0,
    died: 0,
    hung: 0,
    refused: 0,
    codes: new Set(),
  };
}

async function run(context: Context): Promise<Report> {
  const failureTest = new FailureTest(context);
  const tally = newTally();
  await inParallel(context.long ? allFailures() : fewFailures(), (failure) =>
    failureTest.run(failure, 'after', tally),
  );
  const control = newTally();
  // Start at the fourth sync, because the earliest ones are part of opening the store.
  for (const when of ['4', '5', '6', '7', '8', '9']) {
    if (control.lost > 0 && !context.long) break;
    const failure = { call: 'fdatasync', error: 'EIO', when, syncThread: 'main' } as const;
    await failureTest.run(failure, 'swallow', control);
  }
  const faults =
    tally.lost +
    tally.reused +
    tally.acknowledgedAfterError +
    tally.died +
    tally.hung +
    tally.refused;
  return {
    ok: tally.failures > 0 && faults === 0 && control.lost > 0,
    results: {
      runs: tally.runs,
      'runs with rejected calls': tally.failures,
      'acknowledged writes': tally.acknowledged,
      'acknowledged writes lost': tally.lost,
      'revisions reused': tally.reused,
      'runs with an acknowledgement after the failure': tally.acknowledgedAfterError,
      'processes that died': tally.died,
      'processes that hung': tally.hung,
      'stores rejected afterward': tally.refused,
      'codes of the errors': [...tally.codes].join(', '),
    },
    control: {
      what: 'takes a failed commit for a success',
      lost: control.lost,
      broke: control.lost > 0,
    },
  };
}

function* allFailures(): Generator<Failure> {
  for (const call of CALLS) {
    for (const error of ERRORS) {
      for (let index = 1; index <= 24; index++) {
        for (const when of [`${index}`, `${index}+`]) {
          for (const syncThread of SYNC_THREADS) yield { call, error, when, syncThread };
        }
      }
    }
  }
}

/** Lists the failures for a short run, alternating between error codes and between threads. */
function* fewFailures(): Generator<Failure> {
  const calls = CALLS.flatMap((call) => (FEW[call] ?? [4]).map((index) => ({ call, index })));
  for (const [i, { call, index }] of calls.entries()) {
    const syncThread = SYNC_THREADS[(i >> 1) % 2]!;
    yield { call, error: ERRORS[i % 2]!, when: `${index}`, syncThread };
    yield { call, error: ERRORS[(i + 1) % 2]!, when: `${index}+`, syncThread };
  }
}

class FailureTest {
  readonly #context: Context;
  readonly #program: string;
  #runs = 0;

  constructor(context: Context) {
    this.#context = context;
    this.#program = bundled('test/experiments/nothing-lost/durability/child.ts');
  }

  async run(failure: Failure, ack: Script['ack'], tally: Tally): Promise<void> {
    const { call, error, when, syncThread } = failure;
    const path = join(this.#context.scratch, `store-${this.#runs++}`);
    await LocksWriter.open(path, SIZES).then((backend) => backend.close());
    const script: Script = {
      path,
      from: 0,
      count: call === 'unlink' ? PUTS_FOR_UNLINK : PUTS,
      outstanding: 2,
      ack,
      valueBytes: 200,
      options: { ...SIZES, syncThread },
    };
    const running = start(this.#program, script, strace(call, `error=${error}:when=${when}`));
    const alarm = setTimeout(() => running.signal('SIGKILL'), RUN_MS_MAX);
    const ran = await running.finished;
    clearTimeout(alarm);
    tally.runs++;
    if (ran.errors.length > 0) tally.failures++;
    if (ran.afterError) tally.acknowledgedAfterError++;
    for (const code of ran.errors) tally.codes.add(code);
    const hangs = ran.signal === 'SIGKILL';
    if (hangs) tally.hung++;
    else if (hasDied(ran)) tally.died++;
    const verdict = await verify(path, ran.acknowledged);
    tally.acknowledged += ran.acknowledged.size;
    tally.lost += verdict.lost;
    tally.reused += verdict.reused;
    if (verdict.refused !== undefined) tally.refused++;
    const isFine = verdict.refused === undefined && verdict.lost === 0 && !hasDied(ran);
    if (ack === 'after' && (!isFine || ran.afterError)) {
      this.#context.log(`  ${Object.values(failure).join(' ')}: ${ran.signal ?? ran.code}`);
      this.#context.log(`  ${JSON.stringify(verdict)} ${ran.stderr}`);
    }
    rmSync(path, { recursive: true, force: true });
  }
}

/**
 * Checks whether the process crashed. Exit code 9 doesn't count, because it means that the process
 * reported that it couldn't open the store.
 */
function hasDied({ ended, errors, signal, code }: RunResult): boolean {
  return signal !== null || (code !== 0 && code !== 9) || (!ended && errors.length === 0);
}
