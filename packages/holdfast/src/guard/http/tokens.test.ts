/** Fuzzes the bare fencing tokens that clients in other languages send in `Holdfast-Token`. */

import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { MemoryMarks } from '#support/memory-marks.ts';
import { HttpGuard } from './guard.ts';
import { problemOf } from './problems.ts';
import { TOKEN_HEADER } from './tokens.ts';

const VALID = ['1', '41', '42', '43', '22000000000000', '9007199254740991'];
const MALFORMED = [
  '',
  '0',
  '-1',
  '+42',
  '042',
  '42n',
  '4.2e1',
  '0x2a',
  ' 42',
  '42 ',
  '42,43',
  '٤٢',
];
const TOO_LARGE = ['9007199254740992', '18446744073709551616', '1e400', '9'.repeat(5_000)];

const validToken = fc.constantFrom(...VALID);
const damagedToken = fc
  .tuple(validToken, fc.nat(16), fc.string({ unit: 'binary-ascii', maxLength: 2 }))
  .map(([token, at, text]) => token.slice(0, at) + text + token.slice(at + 1));
const headers = fc.array(
  fc.oneof(validToken, damagedToken, fc.constantFrom(...MALFORMED, ...TOO_LARGE)),
  { minLength: 1, maxLength: 6 },
);

/** The model: returns the status that a header should get when the high-water mark is `mark`. */
function expectedStatus(header: string, mark: number): number {
  if (header === '') return 428;
  const token = Number(header);
  if (!Number.isSafeInteger(token) || token < 1 || String(token) !== header) return 400;
  return token < mark ? 409 : 200;
}

async function statusFor(guard: HttpGuard, header: string): Promise<number> {
  const request = { headers: { [TOKEN_HEADER]: header } };
  try {
    return await guard.withFence(request, async () => 200, { resource: 'report' });
  } catch (error) {
    const { status, body } = problemOf(error);
    expect(body.length, 'the response must not echo a long header').toBeLessThan(1_000);
    return status;
  }
}

/** Sends a few headers to a new guard. The controls use `rewrite` to simulate a lenient parser. */
function matchesModel(rewrite = (header: string): string => header): fc.Property<[string[]]> {
  return fc.property(headers, async (sent) => {
    const guard = new HttpGuard(new MemoryMarks());
    let mark = 0;
    for (const header of sent) {
      const status = await statusFor(guard, rewrite(header));
      expect(status, header).toBe(expectedStatus(header, mark));
      if (status === 200) mark = Number(header);
    }
  });
}

it('only accepts a well-formed token that is at least as high as the mark', async () => {
  await fc.assert(matchesModel(), { numRuns: 2_000 });
});

it.each<[string, (header: string) => string]>([
  ['accepts anything that looks like a number', (text) => String(Math.trunc(Number(text)) || text)],
  ['ignores spaces', (text) => text.trim()],
])('control: catches a lenient parser that %s', async (_name, rewrite) => {
  const search = fc.assert(matchesModel(rewrite), { numRuns: 2_000, endOnFailure: true });
  await expect(search).rejects.toThrow('Property failed');
});
