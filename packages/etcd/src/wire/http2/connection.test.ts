import { describe, expect, it } from 'vitest';
import { CASES, findDifference } from '../../../test/http2/cases.ts';

describe('a connection', () => {
  it.each(CASES.map((test) => [test.section, test.role, test.rule, test] as const))(
    'follows section %s as a %s: %s',
    (_section, _role, _rule, test) => {
      expect(findDifference(test)).toBeUndefined();
    },
  );
});
