/** Tests that the page's verdicts and pictures follow from what each run measures. */
import { describe, expect, test } from 'vitest';
import { findCacheStates } from '../../../simulator/src/scenarios/cdn.ts';
import { JUMBO_FRAME_MS } from '../../../simulator/src/scenarios/head-of-line-blocking.ts';
import { judge, SCENARIOS } from '../../../simulator/src/scenarios/index.ts';
import type { Fault } from '../../../simulator/src/world/setup.ts';
import { findFlights } from './moment.ts';
import { listNewLinks } from './picture.ts';
import { type Recording, record } from './recording.ts';
import { parseRun } from './run-state.ts';
import { findSystem } from './systems.ts';

const open = (query: Record<string, string>, faults: readonly Fault[] = []): Recording =>
  record({ ...parseRun(new URLSearchParams(query)).state, faults });

const measured = ({ figures }: Recording, what: string): number =>
  figures.find((figure) => figure.what === what)!.measured;

describe.each(SCENARIOS)('$name', ({ name: scenario, variants }) => {
  test.each(variants)('$name is broken only if it is meant to fail', (variant) => {
    const { figures, sentences, writes, hasResource } = open({ scenario, variant: variant.name });
    const { isBroken, reason } = judge(figures);
    expect(isBroken, reason).toBe(variant.isMeantToFail ?? false);
    if (!isBroken) expect(sentences.filter(({ tone }) => tone === 'harm')).toEqual([]);
    const isDeclared = variant.setup(1).resource !== undefined;
    expect([hasResource, writes.length > 0]).toEqual([isDeclared, isDeclared]);
  });
});

test.each(findSystem('algorithms').variants)(
  '$name gets the verdict OK with its minimum number of members',
  ({ name, sizes }) => {
    const { figures } = open({ scenario: 'algorithms', variant: name, members: `${sizes[0]}` });
    expect(judge(figures).label).toBe('OK');
  },
);

const crash = (member: number, atMs: number): Fault => ({ type: 'crash', member, atMs });

test.each([
  [{ scenario: 'algorithms', variant: 'Lamport' }, crash(0, 8_000), 'Members stuck waiting'],
  [{ scenario: 'streetlights' }, crash(0, 5_000), 'Lights stuck waiting'],
  [{ scenario: 'cdn' }, crash(2, 1), 'Caches left stale: 10%'],
  [{ scenario: 'cdn' }, crash(0, 1), 'Caches left stale: 100%'],
  [{ scenario: 'head-of-line-blocking' }, crash(3, 1), 'Tokens lost: 1'],
  [{ scenario: 'routers' }, crash(2, 2_000), 'Availability after the failure: 0%'],
])('injecting a fault changes the verdict of the run %j', (query, fault, reason) => {
  expect(judge(open(query).figures).isBroken).toBe(false);
  expect(judge(open(query, [fault]).figures).reason).toContain(reason);
});

test('removing the guard makes the default run count as broken', () => {
  expect(judge(open({}).figures).isBroken).toBe(false);
  expect(judge(open({ guard: 'no' }).figures).reason).toBe('Stale writes accepted: 1 (must be 0).');
});

test('the CDN scenario draws and narrates the number of stale caches that it measured', () => {
  const run = open({ scenario: 'cdn', variant: 'Two purges, caches apply every one' });
  const stale = findCacheStates(run.purges, 2).filter((state) => state === 'reverted').length;
  expect(stale / 10_000).toBe(measured(run, 'Caches left stale'));
  expect(run.sentences.at(-1)!.text).toBe(
    `${stale.toLocaleString('en')} of 10,000 caches are left stale.`,
  );
});

test.each([
  ['Token ring, FIFO queue', 'framesAhead'],
  ['Token ring, strict priority', 'framesBehind'],
] as const)('%s: the frames drawn ahead of the token account for its wait', (variant, queued) => {
  const { messages } = open({ scenario: 'head-of-line-blocking', variant });
  const queues = messages.map(({ queueing }) => queueing!);
  expect(queues.some((queue) => queue[queued]! > 0)).toBe(true);
  for (const { waitMs, framesAhead } of queues) {
    expect(Math.floor(waitMs / JUMBO_FRAME_MS)).toBe(framesAhead);
  }
});

test('the ad hoc network draws every new link that it counts', () => {
  const run = open({ scenario: 'ad-hoc-network', variant: 'Ring' });
  expect(listNewLinks(run)).toHaveLength(measured(run, 'Links set up per minute'));
  expect(run.sentences.some(({ text }) => text.includes('repairs'))).toBe(true);
});

test("a rover's antenna sends its messages one at a time", () => {
  const run = open({ scenario: 'rovers', variant: 'Ricart–Agrawala' });
  const requests = run.messages.slice(0, 4);
  expect(requests.map(({ atMs, departsAtMs }) => (departsAtMs - atMs) / 60_000)).toEqual([
    0, 20, 40, 60,
  ]);
  expect(findFlights(run, requests[0]!.atMs + 300_000, true)).toMatchObject([
    { from: 1, to: 0, part: 0.5 },
  ]);
});
