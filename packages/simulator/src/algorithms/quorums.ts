/** Quorum systems for Maekawa's algorithm. Any two quorums share at least one member. */

/** Returns each member's quorum for a group of this size. A member is always in its own quorum. */
export type Quorums = (members: number) => readonly (readonly number[])[];

/** A member's quorum is its row and column in a grid. The group size must be a perfect square. */
export const grid: Quorums = (members) => {
  const side = Math.sqrt(members);
  if (!Number.isInteger(side))
    throw new RangeError(
      `Can't arrange ${members} members in a square grid. Use 4, 9, 16, and so on.`,
    );
  const all = Array.from({ length: members }, (_, id) => id);
  const isInLine = (a: number, b: number): boolean =>
    Math.floor(a / side) === Math.floor(b / side) || a % side === b % side;
  return all.map((id) => all.filter((other) => isInLine(id, other)));
};

/** Perfect difference sets: every distance between two members occurs exactly once. */
const DIFFERENCES: Readonly<Record<number, readonly number[]>> = {
  7: [0, 1, 3],
  13: [0, 1, 3, 9],
  21: [0, 1, 4, 14, 16],
  31: [0, 4, 10, 23, 24, 26],
  57: [0, 1, 3, 13, 32, 36, 43, 52],
};

/** Uses the lines of a finite projective plane, which are the smallest possible quorums. */
export const projectivePlane: Quorums = (members) => {
  const differences = DIFFERENCES[members];
  if (!differences) {
    throw new RangeError(
      `No projective plane is defined for ${members} members. Use one of these sizes: ${Object.keys(DIFFERENCES).join(', ')}.`,
    );
  }
  return Array.from({ length: members }, (_, id) =>
    differences.map((difference) => (id + difference) % members),
  );
};
