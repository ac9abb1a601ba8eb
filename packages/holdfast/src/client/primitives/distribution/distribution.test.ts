/**
 * Tests a distribution's timing, limits, and errors with default settings. The primitives suite has
 * the cases that run on every backend.
 */

import { once } from 'node:events';
import { expect, onTestFinished, test, vi } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { beginEpoch, setUp, TTL_MS } from '#support/clients.ts';
import { faultyBackend } from '../../../testing/faults.ts';
import {
  dropResponse,
  failWith,
  onMethod,
  repeatLate,
  sometimes,
} from '../../../testing/verdicts.ts';
import { breakHold } from '../../break-hold.ts';
import { LockClient } from '../../client.ts';
import type { Grant } from '../../grant.ts';
import type { DistributeOptions } from './distribution.ts';

/** The default restart delay with its largest jitter. */
const RESTART_DELAY_MS_MAX = 6_250;

const untilSignal = (grant: Grant): unknown => once(grant.signal, 'abort');
const hang = (): unknown => new Promise(() => {});

interface Options extends DistributeOptions {
  readonly names?: readonly string[];
  readonly work?: (grant: Grant) => unknown;
}

function start(
  client: LockClient,
  { names = ['a', 'b'], work = untilSignal, ...options }: Options = {},
) {
  const grants: Grant[] = [];
  const record = (_name: string, grant: Grant): unknown => {
    grants.push(grant);
    return work(grant);
  };
  const distribution = client.distribute('s', names, record, options);
  return { distribution, grants, countHeld: () => grants.filter(({ held }) => held).length };
}

test.each([
  ['returns', () => {}, []],
  [
    'throws',
    () => Promise.reject(new Error('no feed')),
    ['The callback for "s/a" failed: no feed'],
  ],
])(
  'a callback that %s is restarted after the restart delay, with a higher token',
  async (_, work, lines) => {
    const { locks, pass, logged } = await setUp();
    const { grants } = start(locks, { names: ['a'], work });
    await pass(4_999);
    expect([grants.length, logged]).toEqual([1, lines]);
    await pass(RESTART_DELAY_MS_MAX - 4_999);
    expect(grants[1]!.token).toBeGreaterThan(grants[0]!.token);
  },
);

test("a callback doesn't start until its guards have fenced off older holders", async () => {
  const { locks, pass, logged } = await setUp();
  let isDown = true;
  const fence = async (): Promise<void> => {
    if (isDown) throw new Error('down');
  };
  const { grants } = start(locks, { names: ['a'], guards: [{ fence }], restartDelay: '1s' });
  await pass(1);
  expect([grants, logged]).toEqual([[], ['Can\'t start the callback for "s/a": down']]);
  isDown = false;
  await pass(1_250);
  expect(grants).toHaveLength(1);
});

test.each([
  [undefined, [2, 0], /keeps its lock\. Set `stopTimeout`/],
  ['3s', [1, 1], /no longer holds its lock/],
])(
  "a lock isn't reassigned while its callback ignores the abort signal, until `stopTimeout` (%s)",
  async (stopTimeout, held, line) => {
    const { locks, other, pass, logged } = await setUp();
    const first = start(locks, { work: hang, stopTimeout });
    await pass(1);
    const second = start(other);
    await pass(2_999);
    expect(second.grants).toEqual([]);
    await pass(3 * TTL_MS);
    expect([first.countHeld(), second.countHeld()]).toEqual(held);
    expect(logged).toEqual([expect.stringMatching(line)]);
  },
);

type Scene = Awaited<ReturnType<typeof setUp>>;

test.each<[string, (scene: Scene) => unknown]>([
  ['a pause of the process', ({ clock }) => clock.skip(2 * TTL_MS)],
  ['a restore', ({ backend }) => beginEpoch(backend)],
  ['a forced release', ({ other }) => other.forceRelease('s/a', { reason: 'a test' })],
])("after %s, a hung callback doesn't keep a new one from starting", async (_, lose) => {
  const scene = await setUp();
  const { grants } = start(scene.locks, { names: ['a'], work: hang });
  await scene.pass(1);
  await lose(scene);
  await scene.pass(TTL_MS + 1);
  expect(grants.map(({ held }) => held)).toEqual([false, true]);
});

test('a replica that keeps crashing never takes more than its fair share of the work', async () => {
  const { locks, other, backend, clock, pass, finish } = await setUp();
  const names = Array.from({ length: 60 }, (_, at) => String(at));
  const healthy = [start(locks, { names }), start(other, { names })];
  const countHeld = () => healthy[0]!.countHeld() + healthy[1]!.countHeld();
  for (let restarts = 0; restarts < 15; restarts++) {
    const link = faultyBackend(backend, { clock });
    const crashing = new LockClient(link, { clock, log() {} });
    onTestFinished(() => finish(crashing.close()));
    start(crashing, { names });
    await pass(900);
    link.partition();
    expect(countHeld()).toBeGreaterThanOrEqual(40);
  }
  await pass(2 * TTL_MS);
  expect(countHeld()).toBe(60);
});

test("a replica isn't assigned any work if it can't read which names the other replicas list", async () => {
  const { locks, other, link, pass } = await setUp();
  const healthy = start(other);
  link.inject(onMethod('followRecords', failWith('resource-exhausted')));
  start(locks);
  await pass(TTL_MS);
  expect([healthy.countHeld(), healthy.grants.length]).toEqual([2, 2]);
});

test("without a logger, a callback's error becomes a process warning", async () => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {});
  const { locks, pass } = await setUp({ log: undefined });
  start(locks, { names: ['a'], work: () => Promise.reject(new Error('no feed')) });
  await pass(1);
  expect(warn).toHaveBeenCalledWith('The callback for "s/a" failed: no feed', 'HoldfastWarning');
});

test('a replica joins again after an operator has broken its membership', async () => {
  const { locks, other, pass, queues } = await setUp();
  const { grants } = start(locks);
  await pass(1);
  const { name, holders } = (await queues())[0]!;
  await breakHold(other.context, { ...holders[0]!, name, reason: 'a test' }, other.context.closed);
  await pass(1_001);
  expect(grants.map(({ held }) => held)).toEqual([false, false, true, true]);
});

test.each([{}, { drain: '1m' }])(
  'close(%o) hands work over to the other replicas immediately',
  async (options) => {
    const { locks, other, pass, finish, logged } = await setUp();
    const work = async (grant: Grant): Promise<void> => {
      await untilSignal(grant);
      grant.signal.throwIfAborted();
    };
    const [first, second] = [start(locks, { work }), start(other)];
    await pass(1);
    expect(second.countHeld()).toBe(1);
    await finish(locks.close(options), 1);
    await finish(first.distribution.stop(), 1);
    expect([second.countHeld(), logged]).toEqual([2, []]);
    expect(() => start(locks)).toThrow(/closed/);
  },
);

test.each(['before', 'after'])(
  '`stop` finishes and cleans up during an outage that began %s joining',
  async (when) => {
    const { locks, link, backend, pass, finish, queues } = await setUp();
    const { distribution } = start(locks);
    if (when === 'after') await pass(1);
    const outage = link.partition();
    await pass(100);
    await finish(distribution.stop(), 2_000);
    outage.uninstall();
    await pass(1_000);
    expect([await queues(), (await backend.records({ prefix: '', limit: 9 })).items]).toEqual([
      [],
      [],
    ]);
  },
);

test('the latest `update` takes effect despite lost responses and delayed duplicates', async () => {
  const { locks, other, link, pass } = await setUp();
  link.inject(sometimes(0.3, dropResponse()));
  link.inject(sometimes(0.5, repeatLate(TTL_MS)));
  const names = [...'abcdefgh'];
  const [first, second] = [start(locks, { names }), start(other, { names })];
  for (let length = names.length; length > 0; length--) {
    first.distribution.update(names.slice(0, length));
    await pass(20);
  }
  await pass(3 * TTL_MS);
  expect([first.countHeld(), second.countHeld()]).toEqual([1, 7]);
});

test('distributed work keeps running while the store is full', async () => {
  const { locks, tables, pass } = await setUp();
  const { distribution, grants, countHeld } = start(locks);
  await pass(1);
  tables.isFull = true;
  distribution.update(['a', 'b', 'c']);
  await pass(TTL_MS);
  expect(countHeld()).toBe(2);
  tables.isFull = false;
  await pass(1_001);
  expect([countHeld(), grants.length]).toEqual([3, 3]);
});

test("calling `update` with an unchanged list of names doesn't send anything", async () => {
  const { locks, link, pass } = await setUp();
  const { distribution, countHeld } = start(locks);
  await pass(1);
  const calls = link.calls();
  distribution.update(['b', 'a', 'b']);
  expect(() => distribution.update(['a', ''])).toThrow(/not a valid name/);
  await pass(1);
  expect([link.calls(), countHeld()]).toEqual([calls, 2]);
});

test('a single session can run the maximum number of long names', async () => {
  const { locks, pass } = await setUp();
  const names = Array.from({ length: 10_000 }, (_, at) => String(at).padEnd(500, 'x'));
  const { distribution } = start(locks, { names });
  await pass(1);
  expect(statsOf(locks)).toEqual({ sessions: 1, grants: names.length });
  expect(() => distribution.update([...names, 'a'])).toThrow(/at most 10000/);
});

test.each<unknown[]>([
  ['', [], hang],
  ['s', 'abc', hang],
  ['s', Promise.resolve([]), hang],
  ['s', [7], hang],
  ['s', ['\0'], hang],
  ['s', ['x'.repeat(512)], hang],
  ['s', []],
  ...[
    { restartDelay: 0 },
    { ttl: 'soon' },
    { stopTimeout: 5 },
    { guards: [{}] },
    { waitTimeout: '1s' },
  ].map((options) => ['s', [], hang, options]),
])('invalid input is rejected immediately: %#', async (...input) => {
  const { locks } = await setUp();
  expect(() => Reflect.apply(locks.distribute, locks, input)).toThrow(
    expect.objectContaining({ code: 'invalid-argument' }),
  );
});
