/** Measures CPU time, for tests that check that hostile input can't make an algorithm slow. */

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
