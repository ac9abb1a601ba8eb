/** Tests token circulation over a ring and a tree in a mobile network. */

import { describe, expect, test } from 'vitest';
import { CHURN_MS, churn } from '../scenarios/ad-hoc-network.ts';
import { simulate } from '../simulate.ts';
import type { Setup } from '../world/setup.ts';
import { RING, TREE } from './mobile-token.ts';

function passesOf(setup: Setup) {
  const { trace } = simulate(setup, { untilMs: CHURN_MS, isTraced: true });
  return trace.filter((event) => event.type === 'send').filter(({ message }) => message.links);
}

describe.each([
  { name: 'ring', topology: RING, links: 16, passes: 16 },
  { name: 'tree', topology: TREE, links: 15, passes: 30 },
])('a $name', ({ topology, links, passes }) => {
  const { area: _, faults: __, ...still } = churn(topology, 1);

  test(`has ${links} links and passes the token ${passes} times per round when nobody moves`, () => {
    const last = passesOf(still).slice(-100);
    expect(last[0]!.message.links).toHaveLength(links);
    expect(new Set(last.map(({ from, to }) => `${from} ${to}`)).size).toBe(passes);
  });

  test('creates a new token if a member crashes while the old one is in flight to it', () => {
    const { to: member, arrivesAtMs } = passesOf(still)[50]!;
    const faults = [{ atMs: arrivesAtMs - 1, type: 'crash', member }] as const;
    const last = passesOf({ ...still, faults }).filter(({ atMs }) => atMs > CHURN_MS / 2);
    expect(new Set(last.map(({ to }) => to)).size).toBe(15);
  });

  test.each([true, false])(
    'a partition causes stale writes unless the resource checks tokens (checksTokens: %s)',
    (checksTokens) => {
      const { exclusion } = simulate(
        {
          ...still,
          resource: { ...still.resource!, checksTokens },
          faults: [
            { atMs: 3_000, type: 'partition', groups: [[0, 2, 4, 6, 8]] },
            { atMs: 20_000, type: 'partition', groups: [] },
          ],
        },
        { untilMs: CHURN_MS },
      );
      expect(exclusion.staleEffects.length === 0).toBe(checksTokens);
      expect(exclusion.overlaps.at(-1)!.toMs).toBeLessThan(25_000);
    },
  );
});

test('a tree never forms a cycle while members move, join, and leave', () => {
  const cyclic = passesOf(churn(TREE, 1)).filter(({ message: { links = [] } }) =>
    links.some((link, i) => !TREE.canLink(links.slice(0, i), link)),
  );
  expect(cyclic).toEqual([]);
});
