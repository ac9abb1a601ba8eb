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

/** Steps on one lock that has no mark at first. */
export interface RuleCase {
  readonly name: string;
  /** The highest token of the marks that the guard has forgotten. */
  readonly floor?: number;
  readonly steps: readonly RuleStep[];
}

/** The grant of a step. It is of a read-write lock, so that readers and writers share the mark. */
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
const stale = (refused: RuleStep): RuleStep => ({ ...refused, expected: 'stale-token' });
const tooOld = (refused: RuleStep): RuleStep => ({ ...refused, expected: 'token-too-old' });
const [a, b] = [{ session: 'a' }, { session: 'b' }];

export const RULE_CASES: readonly RuleCase[] = [
  {
    name: 'a holder writes until a newer one has',
    steps: [write(5), write(5), write(6), stale(write(5))],
  },
  {
    name: 'a refusal leaves the mark',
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
    name: 'an equal token of another session is refused',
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
    name: 'a fence stores its session',
    steps: [fence(5, a), stale(fence(5, b)), stale(write(5, b)), write(5, a)],
  },
  {
    name: 'a token without a session passes, and leaves the session in the mark',
    steps: [fence(5, a), write(5), stale(write(5, b))],
  },
  {
    name: 'a newer token without a session does not inherit one',
    steps: [write(5, a), write(6), write(6, b)],
  },
  {
    name: 'a single-use token acts once',
    steps: [useOnce(5), stale(useOnce(5)), write(5), write(6), stale(useOnce(6)), useOnce(7)],
  },
  {
    name: 'a fence rejects older writers',
    steps: [write(5), fence(6), stale(write(5)), stale(fence(5)), fence(7), stale(write(6))],
  },
  {
    name: 'a fence neither uses nor renews a single-use token',
    steps: [fence(5), fence(5), useOnce(5), fence(5), stale(useOnce(5))],
  },
  { name: 'readers do not refuse each other', steps: [write(4), read(7, a), read(5), read(7, b)] },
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
    name: 'without a mark, a token must be above the floor',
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
    name: 'a new mark refuses the holders before a forgotten one',
    floor: 10,
    steps: [read(12), stale(write(10)), stale(read(9)), read(11)],
  },
];
