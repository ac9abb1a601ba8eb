/** Helpers for testing that client-controlled input can't slow down a hash table. */

/** Valid lease ids that all have the same hash in V8, whose function for 64 bits has no seed and can be inverted. */
export function collidingIds(count: number): bigint[] {
  const factors = [65n, 21n, 2n ** 18n - 1n].map(inverse) as [bigint, bigint, bigint];
  const ids: bigint[] = [];
  for (let high = 1n; ids.length < count; high++) {
    // Only the lowest 30 bits of the hash are used.
    let value = wrap(undoShift(high << 30n, 22n) * factors[0]);
    value = wrap(undoShift(value, 11n) * factors[1]);
    value = wrap((undoShift(value, 31n) + 1n) * factors[2]);
    if (value < 2n ** 63n) ids.push(value);
  }
  return ids;
}

/**
 * The processor time of `work`, which depends little on the load of the machine. It is the shortest of three runs, which
 * leaves out compilation, and collecting the garbage of earlier tests.
 */
export function measureCpuMs(work: () => void): number {
  const measure = (): number => {
    const before = process.cpuUsage();
    work();
    return process.cpuUsage(before).user / 1_000;
  };
  return Math.min(measure(), measure(), measure());
}

const wrap = (value: bigint): bigint => BigInt.asUintN(64, value);

/** The inverse of an odd number modulo 2^64, by Newton's method. */
function inverse(odd: bigint): bigint {
  let result = odd;
  for (let i = 0; i < 6; i++) result = wrap(result * (2n - odd * result));
  return result;
}

/** Returns the `x` for which `x ^ (x >> bits)` is `value`. */
function undoShift(value: bigint, bits: bigint): bigint {
  let result = value;
  for (let i = 0; i < 6; i++) result = value ^ (result >> bits);
  return result;
}
