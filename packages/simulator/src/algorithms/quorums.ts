/** Sets of members of which any two have a common member. */

/** For a number of members: the quorum of each one, which contains the member itself. */
export type Quorums = (members: number) => readonly (readonly number[])[];

/** The row and the column of each member in a square. Needs a square number of members. */
export const grid: Quorums = (members) => {
  const side = Math.sqrt(members);
  if (!Number.isInteger(side)) throw new RangeError(`${members} members do not form a square`);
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

/** The lines of a projective plane, the smallest quorums that are possible. */
export const projectivePlane: Quorums = (members) => {
  const differences = DIFFERENCES[members];
  if (!differences) {
    throw new RangeError(`no plane of ${members} members; use ${Object.keys(DIFFERENCES)}`);
  }
  return Array.from({ length: members }, (_, id) =>
    differences.map((difference) => (id + difference) % members),
  );
};
