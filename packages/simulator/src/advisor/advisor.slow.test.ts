/** Tests the advisor's rankings and recommendations. */

import { describe, expect, test } from 'vitest';
import { type Advice, advise, type Situation, USUAL } from './index.ts';

function failuresOf({ options }: Advice): string[] {
  return options.filter(({ unsafe, stuck }) => unsafe + stuck > 0).map(({ name }) => name);
}

test('recommends a fault-tolerant algorithm when members can crash, pause, or be partitioned', () => {
  const advice = advise(USUAL);
  expect(advice.options[0]!.name).toBe('Primary-backup coordinator');
  expect(failuresOf(advice)).toEqual(
    expect.arrayContaining(['Lamport', 'Ricart–Agrawala', 'Suzuki–Kasami', 'Central coordinator']),
  );
  const lease = advice.options.find(({ name }) => name === 'PaxosLease')!;
  expect(lease).toMatchObject({ unsafe: 0, stuck: 0, theory: lease.measured });
});

test('on a shared radio, a large token takes longer than short messages', () => {
  const { options } = advise({ ...USUAL, members: 9, medium: 'radio', troubles: [] });
  const [short, large] = ['Central coordinator', 'Suzuki–Kasami'].map(
    (wanted) => options.find(({ name }) => name === wanted)!.measured,
  );
  expect(large!.transmissions).toBeLessThan(short!.transmissions);
  expect(large!.delayMs / short!.delayMs).toBeCloseTo((17 + 8 + 17 + 72) / (2 * (17 + 16)));
});

test('the central coordinator is fastest when an antenna can only reach one member at a time', () => {
  const advice = advise({ ...USUAL, delayMs: 600_000, medium: 'antenna', troubles: [] });
  const waits = advice.options.map(({ name, measured }) => [name, measured.delayMs]);
  expect(waits[0]).toEqual(['Central coordinator', expect.closeTo(960_000, 3)]);
  expect(waits).toContainEqual(['Ricart–Agrawala', expect.closeTo(4_800_000, 3)]);
});

test('control: without fencing token checks, a pause makes every lease algorithm unsafe', () => {
  const troubles = ['pause'] as const;
  expect(failuresOf(advise({ ...USUAL, troubles, checksTokens: false }))).toEqual(
    expect.arrayContaining(['Central coordinator', 'Primary-backup coordinator', 'PaxosLease']),
  );
  const checked = advise({ ...USUAL, troubles }).options;
  expect(checked.filter(({ unsafe }) => unsafe > 0)).toEqual([]);
});

/**
 * Gets advice for a situation, and checks that the top algorithm survives that situation's faults.
 */
function ask(changes: Partial<Situation>) {
  const { plan, options, notes } = advise({ ...USUAL, ...changes });
  // Without a guard, no lease survives every pause, and the advice must say so.
  const untolerated = changes.checksTokens === false ? ['pause'] : [];
  expect(options[0]).toMatchObject({ untolerated, stuck: 0, halted: 0 });
  if (changes.checksTokens !== false) expect(options[0]!.unsafe).toBe(0);
  const reasons = Object.fromEntries(options.map(({ name, reason }) => [name, reason]));
  return { ...plan, steps: Object.fromEntries(plan.steps), reasons, notes: notes.join('\n') };
}

describe('the advisor', () => {
  test('recommends etcd for 12 pods, or PostgreSQL if their data is stored there', () => {
    const pods = { members: 12, delayMs: 1, troubles: [...USUAL.troubles, 'leave'] } as const;
    expect(ask(pods).code).toMatch(/etcd:.*ttl: '10s'.*guardedService/s);
    expect(ask({ ...pods, resource: 'postgres' }).code).toMatch(/postgres:.*createHoldfast/s);
  });

  test('recommends a third machine for two servers', () => {
    const { steps, notes } = ask({ members: 2, troubles: ['crash', 'partition'] });
    expect(steps.Backend).toContain('a third machine');
    expect(notes).toContain('the simulation adds a third');
  });

  test('recommends a lockDelay for three regions without a guard', () => {
    const { steps, code } = ask({ members: 3, delayMs: 80, checksTokens: false });
    expect(steps.Wait).toMatch(/^320 ms.*replication/);
    expect(steps.TTL).toContain('70 s');
    expect(steps['Stale writes']).toContain('A longer pause still does damage');
    expect(code).toContain("lockDelay: '60s'");
  });

  test('recommends a crash-tolerant algorithm instead of a backend for 30 radio sensors', () => {
    const { use, title } = ask({ members: 30, medium: 'radio', troubles: ['crash', 'loss'] });
    expect([use, title]).toEqual([
      'algorithm',
      'Build "Primary-backup coordinator" into the members',
    ]);
  });

  test('recommends one PostgreSQL server instead of a token ring for eight busy workers that pause', () => {
    const { title, steps, reasons } = ask({ members: 8, load: 'saturated', troubles: ['pause'] });
    expect(title).toBe('Use PostgreSQL, with a guard');
    expect(steps.Wait).toContain('140 ms plus the time that the others hold the lock');
    expect(reasons['Token ring']).toBe('not designed for: pause');
    expect(reasons['Central coordinator']).toContain('theory ignores');
  });

  test('recommends etcd instead of a single server when there are partitions', () => {
    const { use, reasons } = ask({ members: 8, troubles: ['partition'] });
    expect(use).toBe('etcd');
    expect(reasons['Central coordinator']).toContain('was blocked during a partition in 4 of 12');
  });

  test('recommends seven witnesses when two members may be Byzantine', () => {
    const { title, code, notes } = ask({ members: 4, liars: 2 });
    expect(title).toContain('7 witnesses');
    expect(code).toContain('{ locks, witnesses }');
    expect(notes).toContain("the simulation doesn't include any");
  });

  test('recommends an algorithm with a TTL of many round trips when a message takes ten minutes', () => {
    const { use, steps } = ask({ delayMs: 600_000 });
    expect([use, steps.TTL]).toEqual([
      'algorithm',
      expect.stringMatching(/^200 min in the simulation/),
    ]);
  });

  test('recommends a plain transaction when the resource is rows in one database', () => {
    expect(ask({ resource: 'rows' }).title).toBe('A plain transaction is enough');
  });
});
