/** Test cases for the fencing rule, shared by its TypeScript, Lua, and SQL implementations. */
import type { Access } from '../../packages/holdfast/src/guard/marks/mark.ts';
import type { GrantData } from '../../packages/holdfast/src/model/grant.ts';
import { TOKEN_MAX } from '../../packages/holdfast/src/model/token.ts';

export interface RuleStep {
  readonly access: Access;
  readonly token: number;
  readonly session?: string;
  readonly expected: 'admitted' | 'stale-token' | 'token-too-old';
}

/** A sequence of steps on one lock, which starts out without a high-water mark. */
export interface RuleCase {
  readonly name: string;
  /** The highest token among the high-water marks that the guard has pruned. */
  readonly floor?: number;
  readonly steps: readonly RuleStep[];
}

/**
 * Builds the grant for a step. It's for a read-write lock, so that readers and writers share a
 * high-water mark.
 */
export function grantOfStep(lock: string, { access, token, session }: RuleStep): GrantData {
  const mode = access === 'read' ? 'read' : 'write';
  return { lock, kind: 'read-write-lock', mode, token, sessionId: session };
}

const step =
  (access: Access) =>
  (token: number, more: Pick<RuleStep, 'session'> = {}): RuleStep => ({
    access,
    token,
    ...more,
    expected: 'admitted',
  });
const [write, useOnce, fence, read] = [
  step('reusable'),
  step('single-use'),
  step('fence'),
  step('read'),
];
const stale = (given: RuleStep): RuleStep => ({ ...given, expected: 'stale-token' });
const tooOld = (given: RuleStep): RuleStep => ({ ...given, expected: 'token-too-old' });
const [a, b] = [{ session: 'a' }, { session: 'b' }];

export const RULE_CASES: readonly RuleCase[] = [
  {
    name: 'a holder can write until a newer holder has written',
    steps: [write(5), write(5), write(6), stale(write(5))],
  },
  {
    name: "a rejected token doesn't lower the high-water mark",
    steps: [write(7), stale(write(5)), stale(write(6)), write(7)],
  },
  { name: 'tokens are compared as numbers', steps: [write(99), write(100), stale(write(99))] },
  {
    name: 'the highest tokens are compared exactly',
    steps: [
      write(TOKEN_MAX - 1),
      useOnce(TOKEN_MAX),
      stale(write(TOKEN_MAX - 1)),
      write(TOKEN_MAX),
    ],
  },
  {
    name: 'the same token from another session is rejected',
    steps: [
      write(5, a),
      stale(write(5, b)),
      stale(fence(5, b)),
      stale(read(5, b)),
      write(5, a),
      write(6, b),
    ],
  },
  {
    name: 'fence() records its session, so the same token from another session is rejected',
    steps: [fence(5, a), stale(fence(5, b)), stale(write(5, b)), write(5, a)],
  },
  {
    name: "a token without a session is accepted, and doesn't erase the recorded session",
    steps: [fence(5, a), write(5), stale(write(5, b))],
  },
  {
    name: "a newer token without a session doesn't inherit the previous token's session",
    steps: [write(5, a), write(6), write(6, b)],
  },
  {
    name: 'a single-use token is only accepted once',
    steps: [useOnce(5), stale(useOnce(5)), write(5), write(6), stale(useOnce(6)), useOnce(7)],
  },
  {
    name: 'after fence(), older writers are rejected',
    steps: [write(5), fence(6), stale(write(5)), stale(fence(5)), fence(7), stale(write(6))],
  },
  {
    name: "fence() doesn't use up a single-use token, or make a used one valid again",
    steps: [fence(5), fence(5), useOnce(5), fence(5), stale(useOnce(5))],
  },
  {
    name: "readers don't fence off each other",
    steps: [write(4), read(7, a), read(5), read(7, b)],
  },
  {
    name: 'a reader fences off older writers',
    steps: [
      write(4),
      read(7),
      read(5),
      stale(write(6)),
      stale(fence(6)),
      stale(useOnce(6)),
      write(8),
    ],
  },
  {
    name: 'a writer fences off older readers',
    steps: [read(5), write(6), stale(read(5)), read(7), stale(read(5))],
  },
  {
    name: 'a resource without a high-water mark requires a token above all the pruned ones',
    floor: 10,
    steps: [
      tooOld(write(9)),
      tooOld(useOnce(10)),
      tooOld(fence(10)),
      tooOld(read(10)),
      useOnce(11),
    ],
  },
  {
    name: 'a recreated high-water mark still rejects tokens at or below the pruned marks',
    floor: 10,
    steps: [read(12), stale(write(10)), stale(read(9)), read(11)],
  },
];
