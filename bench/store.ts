/**
 * Measures the embedded store: durable puts, reads, ranges, and a store with a million keys.
 *
 * As the upper bound that the disk allows, the control writes the same bytes to a plain file, with
 * one write and one sync for all waiting puts.
 */
import { spawnSync } from 'node:child_process';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { type FileKv, openFileKv } from '../packages/etcd/src/kv/file/kv.ts';
import { utf8 } from '../packages/holdfast/src/base/bytes.ts';
import { type Random, seededRandom } from '../packages/holdfast/src/base/random.ts';
import type { Context, Experiment, Report, Results } from '../scripts/experiment.ts';
import { programArguments } from '../scripts/program.ts';

const VALUE = new Uint8Array(100).fill(0x76);
const KEYS = 1_000;
const PUTS_PER_LOAD = 100;

export const experiment: Experiment = {
  about: "measures the embedded store's puts, reads, and range scans with up to a million keys",
  run,
};

/** Required durable puts per second with 320 outstanding. */
const PUTS_MUST = 100_000;
/** With many keys, the store must keep this share of its throughput. */
const LARGE_MUST = 0.8;
const RESTART_MS_MAX = 2_000;

async function run(context: Context): Promise<Report> {
  const quick = context.options.quick === true;
  const ms = quick ? 1_000 : 4_000;
  const random = seededRandom(context.seed);
  const control = await plainFile(context, ms);
  const small = await smallStore(context, ms, random);
  const large = await manyKeys(context, ms, random, quick ? 50_000 : 1_000_000);
  const before = Number(small['puts/s, 320 outstanding']);
  const after = Number(large['puts/s, 320 outstanding']);
  return {
    ok:
      before >= PUTS_MUST &&
      after >= before * LARGE_MUST &&
      Number(large['first answer after, ms']) <= RESTART_MS_MAX,
    results: {
      ...small,
      ...Object.fromEntries(Object.entries(large).map(([k, v]) => [`many keys: ${k}`, v])),
      'puts/s, many keys ÷ few keys': Number((after / before).toFixed(2)),
    },
    control: { what: 'a plain file, one write and one sync for all waiting puts', ...control },
  };
}

function keyOf(index: number): Uint8Array {
  return utf8(`key/${String(index).padStart(8, '0')}`);
}

/** Runs `call` from `outstanding` concurrent callers for `ms` and returns the calls per second. */
async function rate(
  outstanding: number,
  ms: number,
  call: () => Promise<unknown>,
): Promise<number> {
  const begun = performance.now();
  let calls = 0;
  const caller = async (): Promise<void> => {
    while (performance.now() - begun < ms) {
      await call();
      calls++;
    }
  };
  await Promise.all(Array.from({ length: outstanding }, caller));
  return Math.round((calls / (performance.now() - begun)) * 1_000);
}

function putInto(kv: FileKv, random: Random, keys: number): () => Promise<unknown> {
  return () =>
    kv.txn({
      success: [{ type: 'put', key: keyOf(random.integer(0, keys)), value: VALUE }],
    });
}

/** The same for few and many keys, so that both run equally long before the last rate. */
async function putRates(
  context: Context,
  kv: FileKv,
  ms: number,
  random: Random,
  keys: number,
): Promise<Record<string, number>> {
  const results: Record<string, number> = {};
  for (const outstanding of [1, 64, 320]) {
    const name = `puts/s, ${outstanding} outstanding`;
    results[name] = await rate(outstanding, ms, putInto(kv, random, keys));
    context.log(`${keys} keys: ${name}: ${results[name]}`);
  }
  return results;
}

/** Writes the bytes of the same puts to a plain file. */
async function plainFile(context: Context, ms: number): Promise<Results> {
  const file = await open(join(context.scratch, 'plain'), 'w');
  const record = new Uint8Array(130).fill(0x76);
  let waiting: (() => void)[] = [];
  let writing: Promise<void> | undefined;
  const write = async (): Promise<void> => {
    while (waiting.length > 0) {
      const done = waiting;
      waiting = [];
      await file.write(new Uint8Array(record.length * done.length));
      await file.datasync();
      for (const resolve of done) resolve();
    }
    writing = undefined;
  };
  const put = (): Promise<void> =>
    new Promise((resolve) => {
      waiting.push(resolve);
      writing ??= Promise.resolve().then(write);
    });
  const results: Record<string, number> = {};
  for (const outstanding of [1, 64, 320]) {
    results[`puts/s, ${outstanding} outstanding`] = await rate(outstanding, ms, put);
  }
  await writing;
  await file.close();
  return results;
}

async function smallStore(context: Context, ms: number, random: Random): Promise<Results> {
  const kv = await openFileKv(join(context.scratch, 'small'));
  const results = await putRates(context, kv, ms, random, KEYS);
  results['reads of one key/s'] = await rate(64, ms, () =>
    kv.range({ key: keyOf(random.integer(0, KEYS)) }),
  );
  results['ranges of 100 keys/s'] = await rate(64, ms, () => {
    const first = random.integer(0, KEYS - 100);
    return kv.range({ key: keyOf(first), end: keyOf(first + 100) });
  });
  await kv.close();
  return results;
}

async function manyKeys(
  context: Context,
  ms: number,
  random: Random,
  keys: number,
): Promise<Results> {
  const path = join(context.scratch, 'large');
  const kv = await openFileKv(path);
  const begun = performance.now();
  let next = 0;
  const load = async (): Promise<void> => {
    while (next < keys) {
      const first = next;
      next += PUTS_PER_LOAD;
      const success = Array.from({ length: PUTS_PER_LOAD }, (_, i) => ({
        type: 'put' as const,
        key: keyOf(first + i),
        value: VALUE,
      }));
      await kv.txn({ success });
    }
  };
  await Promise.all(Array.from({ length: 32 }, load));
  const loadMs = performance.now() - begun;
  context.log(`${keys} keys loaded in ${Math.round(loadMs)} ms`);
  const { sizeBytes } = await kv.status();
  await kv.close();
  const restart = measureRestart(path, keys);
  const again = await openFileKv(path);
  const puts = await putRates(context, again, ms, random, keys);
  const { rss } = process.memoryUsage();
  await again.close();
  return {
    keys,
    'puts/s while loading, 100 per transaction': Math.round((keys / loadMs) * 1_000),
    'MB of memory for records': Math.round(sizeBytes / 1e6),
    'first answer after, ms': Math.round(restart.firstAnswerMs),
    'resident MB after the restart': Math.round(restart.rss / 1e6),
    'JavaScript heap MB after the restart': Math.round(restart.heapUsed / 1e6),
    ...puts,
    'resident MB of the loading process': Math.round(rss / 1e6),
  };
}

interface Restart {
  readonly firstAnswerMs: number;
  readonly rss: number;
  readonly heapUsed: number;
}

function measureRestart(path: string, keys: number): Restart {
  const program = programArguments(join(import.meta.dirname, 'store'), 'restart');
  const key = `key/${String(keys >> 1).padStart(8, '0')}`;
  const ran = spawnSync(process.execPath, [...program, path, key], { encoding: 'utf8' });
  if (ran.status !== 0) throw new Error(ran.stderr);
  const answer = JSON.parse(ran.stdout) as Restart & { found: number };
  if (answer.found !== 1) throw new Error('the restarted store lacks its keys');
  return answer;
}
