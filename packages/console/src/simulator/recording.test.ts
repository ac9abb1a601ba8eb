/** Tests the captions and pictures that the page produces for real runs. */
import { expect, test } from 'vitest';
import { findMoment } from './moment.ts';
import { toPlayed } from './pace.ts';
import { type Recording, record } from './recording.ts';
import { parseRun } from './run-state.ts';
import { SYSTEMS } from './systems.ts';
import { summarizeWrites } from './write-summary.ts';

const open = (query: Record<string, string> = {}): Recording =>
  record(parseRun(new URLSearchParams(query)).state);

const tell = ({ sentences, opensAtMs }: Recording): string[] =>
  sentences.filter(({ atMs }) => atMs >= opensAtMs).map(({ text }) => text);

test('the first run narrates a pause, a takeover, and a rejected write within 15 seconds', () => {
  const recording = open();
  expect(tell(recording)).toEqual([
    'Member B writes with fencing token 1, and the database accepts it.',
    'Member B is paused for 3.4 s while it has the leader role.',
    'Member D times out and requests votes for term 2.',
    'Member D takes over with token 2, but B still thinks it has the leader role.',
    "The database accepts member D's write and records token 2.",
    'Member B wakes up and writes with its old token 1.',
    'The database rejects the stale write: token 1 is older than token 2.',
  ]);
  const { pace, sentences, opensAtMs } = recording;
  expect(toPlayed(pace, sentences.at(-1)!.atMs) - toPlayed(pace, opensAtMs)).toBeLessThan(15_000);
});

test('control: without the guard, the stale write overwrites newer data', () => {
  expect(tell(open({ guard: 'no' })).at(-1)).toBe(
    "Without a guard, member B's stale write overwrites member D's newer data.",
  );
});

test('the resource shows stale data for long enough to read the caption', () => {
  const { writes, pace } = open({ guard: 'no' });
  const late = writes.findIndex(({ result }) => result === 'stale');
  expect(toPlayed(pace, writes[late + 1]!.atMs) - toPlayed(pace, writes[late]!.atMs)).toBeCloseTo(
    4_000,
  );
});

test('streetlights that forget their votes elect two leaders in the same term', () => {
  const recording = open({
    scenario: 'traffic-lights',
    variant: 'Raft election with volatile votes',
  });
  expect(tell(recording)).toContain('A partition cuts off light B, and 8 lights crash.');
  expect(tell(recording).at(-1)).toBe(
    'Light E gets the leader role with token 1, the same token that B got.',
  );
});

test("a lock service's backup only grants the lock after the old holder's lease has expired", () => {
  expect(tell(open({ scenario: 'lock-service' })).slice(-5)).toEqual([
    'Client E gets the lock with token 5:1.',
    'Primary B crashes.',
    'Backup A starts epoch 125, and waits for the old leases to expire.',
    'Client E gives up the lock.',
    'Client D gets the lock with token 125:1.',
  ]);
});

test("control: a backup that doesn't wait grants a lock that's still held", () => {
  const { sentences } = open({ scenario: 'lock-service', variant: "Backup doesn't wait" });
  expect(sentences.filter(({ tone }) => tone === 'harm').map(({ text }) => text)).toEqual([
    'Client D takes over with token 125:1, but E still thinks it has the lock.',
  ]);
});

const RUNS = SYSTEMS.flatMap(({ name: scenario, variants }) =>
  variants.map(({ name: variant }) => ({ scenario, variant })),
);

test.each(RUNS)('$scenario, $variant: the run begins healthy', (query) => {
  const { sentences, faults, overlaps, messages, opensAtMs } = open(query);
  const lost = messages.filter(({ arrivesAtMs }) => arrivesAtMs === Number.POSITIVE_INFINITY);
  const troubles = [...faults, ...lost]
    .map(({ atMs }) => atMs)
    .concat(overlaps.map(({ fromMs }) => fromMs));
  expect(troubles.filter((atMs) => atMs <= opensAtMs)).toEqual([]);
  expect(sentences.find(({ atMs }) => atMs === opensAtMs)?.tone).toBe('healthy');
});

test('during the takeover, each member shows its own term and vote', () => {
  const { members } = findMoment(open(), 6_000);
  expect(members[1]).toMatchObject({
    states: ['holds', 'paused'],
    token: 1,
    status: { role: 'leader', term: 1 },
    leftMs: 0,
  });
  expect(members[3]).toMatchObject({ states: ['holds'], status: { role: 'leader', term: 2 } });
  expect(members[0]).toMatchObject({ status: { role: 'follower', term: 2, votedFor: 3 } });
  // Member C was a candidate in the same term.
  expect(members[2]).toMatchObject({ status: { role: 'follower', term: 2, votedFor: 2 } });
});

test("a sleeping laptop's timer stops only if its clock does", () => {
  const passedMs = (variant: string): number => {
    const recording = open({ scenario: 'builds', variant });
    const leftMs = (atMs: number): number => findMoment(recording, atMs).members[1]!.leftMs!;
    return leftMs(1_500) - leftMs(5_000);
  };
  expect(passedMs('Clock counts sleep, no fencing')).toBeCloseTo(3_500);
  expect(passedMs('Clock stops during sleep, no fencing')).toBeCloseTo(500);
});

test('the list of writes keeps showing the latest stale write, even when newer writes fill the list', () => {
  const rows = (rowsMax: number): string[] =>
    summarizeWrites(open().writes, rowsMax).map(({ write, count }) => `${count} ${write.result}`);
  expect(rows(5)).toEqual(['2 accepted', '2 accepted', '1 rejected', '15 accepted']);
  expect(rows(1)).toEqual(['1 rejected']);
});
