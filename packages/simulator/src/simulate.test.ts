/** Tests that runs are reproducible, and that the checks catch a paused holder's stale write. */

import { describe, expect, test } from 'vitest';
import { lamport } from './algorithms/lamport.ts';
import { paxosLease } from './algorithms/paxos-lease.ts';
import { staleWrite } from './examples/stale-write.ts';
import { type Outcome, simulate } from './simulate.ts';
import type { GroupEvent } from './world/events.ts';
import { constant, exponential } from './world/laws.ts';
import { links } from './world/network.ts';
import type { Fault, Setup } from './world/setup.ts';
import { World } from './world/world.ts';

const lease = paxosLease({ ttlMs: 1_000, retryAfterMs: 50 });
const setup: Setup = {
  algorithm: lamport,
  members: 5,
  medium: links({ delayMs: exponential(5, 1) }),
  workload: { requests: 'each-member', holdMs: constant(10), thinkMs: constant(20) },
  resource: { delayMs: constant(1), checksTokens: true },
  seed: 1,
};

describe('simulate', () => {
  test("the same seed reproduces every event, and a different seed doesn't", () => {
    const traceOf = (seed: number): unknown =>
      simulate({ ...setup, seed }, { entries: 20, isTraced: true }).trace;
    expect(traceOf(1)).toEqual(traceOf(1));
    expect(traceOf(1)).not.toEqual(traceOf(2));
  });

  test('an injected fault can be reproduced by adding it to the setup', () => {
    const fault = { atMs: 450, type: 'pause', member: 1, forMs: 1_550, clock: 'runs' } as const;
    const eventsOf = (changes: Partial<Setup>, byHand: readonly Fault[]): GroupEvent[] => {
      const events: GroupEvent[] = [];
      const group = (event: GroupEvent): void => void events.push(event);
      const world = new World({ ...staleWrite({ checksTokens: true }), ...changes }, { group });
      while (world.nextMs <= fault.atMs) world.step();
      for (const own of byHand) world.inject(own);
      while (world.nextMs <= 4_000) world.step();
      return events;
    };
    expect(eventsOf({ faults: [] }, [fault])).toEqual(eventsOf({ faults: [fault] }, []));
    expect(eventsOf({ faults: [] }, [])).not.toEqual(eventsOf({ faults: [fault] }, []));
  });

  test("a delay fault holds back a member's messages, and then delivers them in order", () => {
    const delay = { atMs: 50, type: 'delay', member: 0, forMs: 500 } as const;
    const { trace } = simulate({ ...setup, faults: [delay] }, { untilMs: 1_000, isTraced: true });
    const sent = trace
      .filter((event) => event.type === 'send')
      .filter(({ atMs, from, to }) => atMs > 50 && atMs < 550 && (from === 0 || to === 0));
    expect(sent.length).toBeGreaterThan(3);
    expect(sent.filter(({ arrivesAtMs }) => arrivesAtMs < 550)).toEqual([]);
    const times = sent.filter(({ from, to }) => from === 0 && to === 1).map((s) => s.arrivesAtMs);
    expect(times).toEqual(times.toSorted((a, b) => a - b));
  });

  test('a lock without faults has one holder at a time', () => {
    for (const algorithm of [lamport, lease]) {
      const { exclusion, entries } = simulate({ ...setup, algorithm }, { entries: 200 });
      expect(entries).toBe(200);
      expect(exclusion).toMatchObject({ overlaps: [], staleEffects: [], repeatedTokens: [] });
    }
  });
});

describe('a holder that is paused beyond its lease', () => {
  const run = (checksTokens: boolean): Outcome =>
    simulate(staleWrite({ checksTokens }), { untilMs: 4_000 });

  test('still believes that it holds the lease', () => {
    expect(run(true).exclusion.overlaps).toMatchObject([{ members: [1, 2] }]);
  });

  test("can't write to a resource that checks fencing tokens", () => {
    expect(run(true).exclusion).toMatchObject({ staleEffects: [], refusedEffects: 1 });
  });

  test("control: gets its stale write accepted if the resource doesn't check tokens", () => {
    expect(run(false).exclusion.staleEffects).toMatchObject([{ member: 1 }]);
  });
});
