/** Tests that the simulator's layouts keep members from overlapping. */
import { expect, test } from 'vitest';
import { randomWalks } from '../../../simulator/src/world/places.ts';
import { type Layout, layOutArea, layOutRing, type Size } from './layout.ts';

const STAGES = [
  { width: 980, height: 378 },
  { width: 860, height: 360 },
  { width: 720, height: 360 },
  { width: 360, height: 350 },
];

function findCollisions({ places, radius, center, centerSize }: Layout, stage: Size): string[] {
  return places.flatMap(([x, y], member) => {
    const outside = (distance: number, side: number): number =>
      Math.max(0, Math.abs(distance) - side / 2);
    const collisions = {
      edge: Math.min(x, y, stage.width - x, stage.height - y) < radius,
      resource:
        Math.hypot(
          outside(x - center[0], centerSize.width),
          outside(y - center[1], centerSize.height),
        ) < radius,
      member: places
        .slice(0, member)
        .some(([otherX, otherY]) => Math.hypot(x - otherX, y - otherY) < 2 * radius),
    };
    return Object.entries(collisions).flatMap(([what, hits]) => (hits ? `${member}: ${what}` : []));
  });
}

test.each(STAGES)('members in a ring overlap nothing at $width pixels', (stage) => {
  for (let count = 2; count <= 32; count++) {
    expect({ count, collisions: findCollisions(layOutRing(count, stage), stage) }).toEqual({
      count,
      collisions: [],
    });
  }
});

test.each(STAGES)('moving members are kept apart at $width pixels', (stage) => {
  const places = randomWalks({ members: 16, sideMeters: 100, metersPerSecond: 2, seed: 1 });
  const area = { places, sideMeters: 100, rangeMeters: 45 };
  for (let atMs = 0; atMs <= 60_000; atMs += 500) {
    expect(findCollisions(layOutArea(16, stage, { area, atMs }), stage)).toEqual([]);
  }
});
