/** Tests which waiting runs a newer run replaces. */
import { expect, it } from 'vitest';
import { findReplaced, type Rules } from './rules.ts';

const WAITING = [1_000, 2_000, 3_000].map((atMs) => ({ atMs, attempts: 0 }));

it.for<[Pick<Rules, 'missed' | 'overlap'>, number[]]>([
  [{ missed: 'once', overlap: 'one-more' }, [1_000, 2_000]],
  [{ missed: 'all', overlap: 'one-more' }, []],
  [{ missed: 'once', overlap: 'allow' }, []],
])(
  'with the policies %j, the newest run replaces the waiting runs at %j',
  ([policies, replaced]) => {
    const rules = { ...policies, missedMax: 10, historyMax: 10 };
    expect(findReplaced(WAITING, rules).map(({ atMs }) => atMs)).toEqual(replaced);
  },
);
