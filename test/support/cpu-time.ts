/** Measures CPU time, for tests that check that hostile input can't make an algorithm slow. */

/**
 * Measures a function's CPU time, which barely depends on the machine's load. Returns the fastest
 * of three runs, to exclude JIT compilation and garbage collection left over from earlier tests.
 */
export function measureCpuMs(callback: () => void): number {
  const measure = (): number => {
    const before = process.cpuUsage();
    callback();
    return process.cpuUsage(before).user / 1_000;
  };
  return Math.min(measure(), measure(), measure());
}
