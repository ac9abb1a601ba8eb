/** Tests what the page tells and shows of real runs. */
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

test('the first run tells of a pause, a takeover and a refused write within 15 seconds', () => {
  const recording = open();
  expect(tell(recording)).toEqual([
    'All is well: member B writes, and the database accepts its token 1.',
    'Member B is paused for 3.4 s while it has the lead.',
    'The timer of member D runs out, so it asks for votes in term 2.',
    'Member D takes over with token 2, while B still believes that it has the lead.',
    'The database accepts the write of member D, and raises its mark to 2.',
    'Member B wakes up and writes late with its old token 1.',
    'The database refuses the late write: token 1 is below its mark 2.',
  ]);
  const { pace, sentences, opensAtMs } = recording;
  expect(toPlayed(pace, sentences.at(-1)!.atMs) - toPlayed(pace, opensAtMs)).toBeLessThan(15_000);
});

test('without the guard, the same write does harm', () => {
  expect(tell(open({ guard: 'no' })).at(-1)).toBe(
    'Without a guard, the late write of member B overwrites the newer data of member D.',
  );
});

test('the harm stays in the resource for as long as it takes to read of it', () => {
  const { writes, pace } = open({ guard: 'no' });
  const late = writes.findIndex(({ result }) => result === 'stale');
  expect(toPlayed(pace, writes[late + 1]!.atMs) - toPlayed(pace, writes[late]!.atMs)).toBeCloseTo(
    4_000,
  );
});

test('a guard cannot help if two leaders have the same term', () => {
  const recording = open({
    scenario: 'traffic-lights',
    variant: 'Votes in memory that a power cut erases',
  });
  expect(tell(recording)).toContain('The network cuts off light B, and 8 lights crash.');
  expect(tell(recording).at(-1)).toMatch(/^With a repeated token, the late write of light B/);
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

test('the timer of a sleeping laptop stands still only if its clock does', () => {
  const passedMs = (variant: string): number => {
    const recording = open({ scenario: 'builds', variant });
    const leftMs = (atMs: number): number => findMoment(recording, atMs).members[1]!.leftMs!;
    return leftMs(1_500) - leftMs(5_000);
  };
  expect(passedMs('A clock that counts sleep')).toBeCloseTo(3_500);
  expect(passedMs('A clock that stands still')).toBeCloseTo(500);
});

test('the list of writes keeps the latest late write when later ones push it out', () => {
  const rows = (rowsMax: number): string[] =>
    summarizeWrites(open().writes, rowsMax).map(({ write, count }) => `${count} ${write.result}`);
  expect(rows(5)).toEqual(['2 accepted', '2 accepted', '1 rejected', '15 accepted']);
  expect(rows(1)).toEqual(['1 rejected']);
});
