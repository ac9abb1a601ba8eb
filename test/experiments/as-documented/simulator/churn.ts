/**
 * Checks that the ring and tree algorithms stay safe under churn, and serve every phone afterward.
 */
import type { Topology } from '../../../../packages/simulator/src/algorithms/mobile-token.ts';
import { findProblems, type Problem } from '../../../../packages/simulator/src/checks/problems.ts';
import { CHURN_MS, churn } from '../../../../packages/simulator/src/scenarios/ad-hoc-network.ts';
import { simulate } from '../../../../packages/simulator/src/simulate.ts';

/**
 * Extra time to recover after the churn stops. The simulated phones keep moving, so one may be out
 * of everyone's range for a while.
 */
const RECOVERY_MS = 60_000;

/**
 * Runs one seed and returns its problems. Two holders at once isn't a problem here, because each
 * side of a partition may have a token, and the guard decides which one can write.
 */
export function runChurn(topology: Topology, seed: number): Problem[] {
  const outcome = simulate(churn(topology, seed), { untilMs: CHURN_MS + RECOVERY_MS });
  return findProblems(outcome, CHURN_MS).filter(({ kind }) => kind !== 'two holders');
}

/**
 * Builds the control for one run. Each phone is linked only once, so broken links aren't repaired.
 */
export function withoutRepair(topology: Topology): Topology {
  const linked = new Set<number>();
  return {
    canLink: (links, link) => !linked.has(link[1]) && topology.canLink(links, link),
    add(links, link) {
      linked.add(link[1]);
      return topology.add(links, link);
    },
  };
}
