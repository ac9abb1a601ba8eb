/** Collects a run's safety and liveness violations from all the checks. */
import type { ExclusionCheck } from './exclusion.ts';
import type { ProgressCheck } from './progress.ts';

export interface Problem {
  readonly kind:
    | 'two holders'
    | 'stale write'
    | 'repeated token'
    | 'endless wait'
    | 'not one leader';
  readonly atMs: number;
  readonly members: readonly number[];
}

export interface Checks {
  readonly exclusion: ExclusionCheck;
  readonly progress: ProgressCheck;
}

/**
 * Lists a run's violations in time order. A member counts as waiting forever if it's been waiting
 * since `waitingSinceMs` or earlier.
 */
export function findProblems({ exclusion, progress }: Checks, waitingSinceMs: number): Problem[] {
  const { overlaps, staleEffects, repeatedTokens } = exclusion;
  const problems: Problem[] = [
    ...overlaps.map(({ fromMs: atMs, members }) => ({
      kind: 'two holders' as const,
      atMs,
      members,
    })),
    ...staleEffects.map(({ atMs, member }) => ({
      kind: 'stale write' as const,
      atMs,
      members: [member],
    })),
    ...repeatedTokens.map(({ atMs, member }) => ({
      kind: 'repeated token' as const,
      atMs,
      members: [member],
    })),
    ...[...progress.waiting]
      .filter(([, sinceMs]) => sinceMs <= waitingSinceMs)
      .map(([member, atMs]) => ({ kind: 'endless wait' as const, atMs, members: [member] })),
  ];
  return problems.sort((a, b) => a.atMs - b.atMs);
}
