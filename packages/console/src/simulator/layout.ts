/** Positions the members and the resource so that they don't overlap. Lengths are in pixels. */
import type { Area } from '../../../simulator/src/world/places.ts';

export type Point = readonly [x: number, y: number];

export interface Size {
  readonly width: number;
  readonly height: number;
}

export interface Layout {
  /**
   * How much to show for each member: three lines of text beside it (`full`), its letter with one
   * line below it (`compact`), or only its letter (`dense`).
   */
  readonly detail: 'full' | 'compact' | 'dense';
  /** On a wide stage, members have room for their icons. */
  readonly isWide: boolean;
  readonly radius: number;
  readonly places: readonly Point[];
  /** A spot that the members leave free, for the resource or the message in flight. */
  readonly center: Point;
  readonly centerSize: Size;
}

const WIDE = 720;
/** The minimum stage width at which labels fit beside the members without covering the writes. */
const FULL = 860;
const LABEL_WIDTH = 184;
const MARGIN = 14;

/** Arranges the members in a ring around the resource, so that each has a clear path to it. */
export function layOutRing(count: number, { width, height }: Size): Layout {
  const isWide = width >= WIDE;
  const [fullMax, compactMax] = [width >= FULL ? 9 : 0, isWide ? 16 : 9];
  const detail = count <= fullMax ? 'full' : count <= compactMax ? 'compact' : 'dense';
  const radius = {
    full: 32,
    compact: isWide ? 26 : 22,
    dense: isWide ? Math.min(24, width / 36) : 13,
  }[detail];
  const [besides, below] = { full: [LABEL_WIDTH, 0], compact: [16, 18], dense: [0, 0] }[detail];
  const radiusX = Math.min(width / 2 - radius - MARGIN - besides!, 1.1 * height);
  const radiusY = (height - below!) / 2 - radius - MARGIN;
  const ring =
    detail === 'full' || count === 2 ? spreadRows(count) : spreadEvenly(count, radiusX / radiusY);
  // With an odd number of members, none is at the very bottom, so stretch the ring to fill the
  // stage.
  const stretch = 2 / (1 + Math.max(0.5, ...ring.map(([, y]) => y)));
  const toStage = ([x, y]: Point): Point => [
    width / 2 + radiusX * x,
    radius + MARGIN + radiusY * (y + 1) * stretch,
  ];
  const [, middle] = toStage([0, count > 6 ? 1 / stretch - 1 : 0]);
  const centerSize = sizeCenter(isWide);
  return {
    detail,
    isWide,
    radius,
    places: ring.map(toStage),
    center: [width / 2, middle],
    centerSize,
  };
}

function sizeCenter(isWide: boolean): Size {
  return isWide ? { width: 152, height: 96 } : { width: 112, height: 80 };
}

/**
 * Spreads points around the unit circle. In larger groups, they're evenly spaced from top to
 * bottom, so that each label gets its own row.
 */
function spreadRows(count: number): Point[] {
  if (count === 2)
    return [
      [-0.9, -0.55],
      [0.9, -0.55],
    ];
  return Array.from({ length: count }, (_, member) => {
    const turn = member / count;
    const y = count > 6 ? 1 - 4 * Math.abs(turn - 0.5) : -Math.cos(2 * Math.PI * turn);
    return [Math.sin(2 * Math.PI * turn), y];
  });
}

const STEPS = 720;

/**
 * Spreads points around the unit circle so that they're evenly spaced once the circle has been
 * stretched horizontally by `aspect`.
 */
function spreadEvenly(count: number, aspect: number): Point[] {
  let length = 0;
  const lengths = Array.from({ length: STEPS }, (_, step) => {
    const angle = (2 * Math.PI * step) / STEPS;
    length += Math.hypot(aspect * Math.cos(angle), Math.sin(angle));
    return length;
  });
  return Array.from({ length: count }, (_, member) => {
    const step = lengths.findIndex((sum) => sum > (length * member) / count);
    return [Math.sin((2 * Math.PI * step) / STEPS), -Math.cos((2 * Math.PI * step) / STEPS)];
  });
}

/** Places the members at their simulated positions, and the resource beside or below them. */
export function layOutArea(
  count: number,
  { width, height }: Size,
  { area, atMs }: { readonly area: Area; readonly atMs: number },
): Layout {
  const isWide = width >= WIDE;
  const centerSize = sizeCenter(isWide);
  const radius = isWide ? 24 : 13;
  const edge = radius + MARGIN;
  const center: Point = isWide
    ? [width - centerSize.width / 2 - 2 * MARGIN, height / 2]
    : [width / 2, height - centerSize.height / 2 - MARGIN];
  const right = width - edge - (isWide ? centerSize.width + 6 * MARGIN : 0);
  const bottom = height - edge - (isWide ? 0 : centerSize.height + MARGIN);
  let places = Array.from({ length: count }, (_, member): Point => {
    const [x, y] = area.places(member, atMs).map((meters) => meters / area.sideMeters);
    return [edge + (right - edge) * x!, edge + (bottom - edge) * y!];
  });
  for (let round = 0; round < 16; round++) places = stepAside(places, 2 * radius + 8);
  return { detail: 'dense', isWide, radius, places, center, centerSize };
}

/** Moves overlapping members apart. */
function stepAside(places: readonly Point[], distanceMin: number): Point[] {
  return places.map(([x, y]) =>
    places.reduce<Point>(
      (moved, [otherX, otherY]) => {
        const distance = Math.hypot(x - otherX, y - otherY) || distanceMin;
        const push = Math.max(0, distanceMin / distance - 1) / 2;
        return [moved[0] + push * (x - otherX), moved[1] + push * (y - otherY)];
      },
      [x, y],
    ),
  );
}

export function between([x, y]: Point, [toX, toY]: Point, part: number): Point {
  return [x + part * (toX - x), y + part * (toY - y)];
}

/** Returns the path that a write travels, from a member's edge to just short of the resource. */
export function findWay(layout: Layout, member: number): readonly [from: Point, to: Point] {
  const { center, centerSize, radius, detail } = layout;
  const place = layout.places[member]!;
  const [x, y] = [Math.abs(place[0] - center[0]), Math.abs(place[1] - center[1])];
  // Half the width and height of a write's marker, which is larger when it shows its token.
  const [roomX, roomY] = detail === 'full' ? [44, 15] : [9, 9];
  const clear = (width: number, height: number): number =>
    Math.min((width / 2 + roomX) / x, (height / 2 + roomY) / y);
  const end = 1 - clear(centerSize.width, centerSize.height);
  const start = Math.min(end, clear(2 * radius, 2 * radius));
  return [between(place, center, start), between(place, center, end)];
}
