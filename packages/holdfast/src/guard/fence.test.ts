/** Tests the fencing rule that every guard follows. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { RULE_CASES } from '#support/rule-cases.ts';
import { TOKEN_MAX } from '../model/token.ts';
import { NO_MARK, rejectionText, type TokenRule } from './fence.ts';
import { compareWithMark, highestToken, type Mark, rejectionBy } from './marks/mark.ts';

const token = fc.oneof(fc.integer({ min: 1, max: 20 }), fc.integer({ min: 1, max: TOKEN_MAX }));
const rule = fc.constantFrom<TokenRule>('reusable', 'single-use');
const attempts = fc.array(fc.record({ token, rule }), { maxLength: 40 });

function admit(before: number, token: number, rule: TokenRule) {
  const grant = { resource: 'r', token, holder: undefined };
  const { accepted: admitted, mark } = compareWithMark({ token: before }, grant, rule, 0);
  return { admitted, mark: mark.token };
}

function replay(list: readonly { readonly token: number; readonly rule: TokenRule }[]) {
  let mark = NO_MARK;
  const admitted: number[] = [];
  const marks: number[] = [mark];
  for (const attempt of list) {
    const verdict = admit(mark, attempt.token, attempt.rule);
    if (verdict.admitted) admitted.push(attempt.token);
    mark = verdict.mark;
    marks.push(mark);
  }
  return { mark, admitted, marks };
}

describe('the fencing rule', () => {
  it('never lowers the high-water mark', async () => {
    await fc.assert(
      fc.property(attempts, (list) => {
        const { marks } = replay(list);
        for (let i = 1; i < marks.length; i++) expect(marks[i]! >= marks[i - 1]!).toBe(true);
      }),
    );
  });

  it('never accepts a token after a higher one', async () => {
    await fc.assert(
      fc.property(attempts, (list) => {
        const { admitted } = replay(list);
        for (let i = 1; i < admitted.length; i++) {
          expect(admitted[i]! >= admitted[i - 1]!).toBe(true);
        }
      }),
    );
  });

  it('ends up at the highest token, regardless of the order that tokens arrive in', async () => {
    await fc.assert(
      fc.property(
        attempts,
        fc.iterator(fc.nat(), { minLength: Number.POSITIVE_INFINITY }),
        (list, keys) => {
          let greatest = 0;
          for (const each of list) if (each.token > greatest) greatest = each.token;
          const shuffled = list
            .map((each) => ({ each, key: keys.next().value! }))
            .sort((a, b) => a.key - b.key)
            .map(({ each }) => each);
          expect(replay(list).mark).toBe(greatest);
          expect(replay(shuffled).mark).toBe(greatest);
        },
      ),
    );
  });

  it('keeps the highest token as the high-water mark, no matter how messages are delayed', async () => {
    await fc.assert(
      fc.property(fc.array(token), (tokens) => {
        let greatest = 0;
        let mark = NO_MARK;
        for (const each of tokens) {
          const verdict = admit(mark, each, 'reusable');
          expect(verdict.admitted).toBe(each >= greatest);
          greatest = Math.max(each, greatest);
          mark = verdict.mark;
          expect(mark).toBe(greatest);
        }
      }),
    );
  });

  it('accepts a single-use token at most once', async () => {
    await fc.assert(
      fc.property(fc.array(token), (tokens) => {
        const { admitted } = replay(
          tokens.map((each) => ({ token: each, rule: 'single-use' as const })),
        );
        expect(new Set(admitted).size).toBe(admitted.length);
      }),
    );
  });

  it('changes nothing when it rejects a token', async () => {
    await fc.assert(
      fc.property(token, token, rule, (mark, presented, by) => {
        const verdict = admit(mark, presented, by);
        if (!verdict.admitted) expect(verdict.mark).toBe(mark);
      }),
    );
  });

  it.each(RULE_CASES)('$name', ({ floor, steps }) => {
    let mark: Mark | undefined = floor ? { token: floor, isFloor: true } : undefined;
    const results = steps.map((step) => {
      const grant = { ...step, resource: 'r', holder: undefined };
      const verdict = compareWithMark(mark, grant, step.access, 0);
      if (verdict.raised) mark = verdict.mark;
      return verdict.accepted ? 'admitted' : rejectionBy(verdict.mark, grant).code;
    });
    expect(results).toEqual(steps.map(({ expected }) => expected));
  });

  it('reports the rejected token and the high-water mark', () => {
    expect(rejectionText(33, 34)).toBe(
      'Stale fencing token 33: this resource has already seen token 34 from a newer lock holder. Acquire the lock again before retrying.',
    );
    expect(rejectionText(34, 34)).toContain('only once');
  });
});

describe('the fencing rule with readers', () => {
  const shared = fc.array(fc.record({ token, reads: fc.boolean(), rule }), { maxLength: 40 });

  it('accepts a reader if and only if no newer writer has been accepted', async () => {
    await fc.assert(
      fc.property(shared, (list) => {
        let mark: Mark = { token: NO_MARK };
        let newestWriter = 0;
        let newestReader = 0;
        for (const each of list) {
          const grant = { resource: 'r', token: each.token, holder: undefined };
          const verdict = compareWithMark(mark, grant, each.reads ? 'read' : each.rule, 0);
          if (each.reads) expect(verdict.accepted).toBe(each.token >= newestWriter);
          else if (verdict.accepted) {
            expect(each.token >= newestWriter && each.token >= newestReader).toBe(true);
          }
          if (verdict.accepted && each.reads && each.token > newestReader) {
            newestReader = each.token;
          }
          if (verdict.accepted && !each.reads) newestWriter = each.token;
          mark = verdict.mark;
          expect(mark.token).toBe(newestWriter);
          expect(highestToken(mark)).toBe(Math.max(newestReader, newestWriter));
        }
      }),
    );
  });
});
