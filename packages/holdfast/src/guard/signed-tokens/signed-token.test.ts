import { describe, expect, it } from 'vitest';
import {
  generateSigningKey,
  signerKeySet,
  signToken,
} from '../../../../../test/support/signing.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { SignedTokenClaims } from '../../model/signed-token.ts';
import { verifySignedToken } from './signed-token.ts';

const key = generateSigningKey('2026-11');
const keys = signerKeySet([key]);
const claims: SignedTokenClaims = {
  token: 34,
  tenant: 'shop',
  resource: 'orders/42',
  holder: 'worker-2',
  expiresAtMs: 10_000,
};
const expected = { resource: 'orders/42', tenant: 'shop' };

function refusal(run: () => unknown): string {
  try {
    run();
  } catch (error) {
    if (HoldfastError.is(error, 'token-unsigned')) return error.message;
    throw error;
  }
  throw new Error('it was accepted');
}

describe('a signed token', () => {
  it('is verified with only the public key', () => {
    const publicOnly = signerKeySet([{ id: key.id, public: key.public }]);
    expect(verifySignedToken(publicOnly, signToken(keys, claims), expected, 9_999)).toEqual(claims);
  });

  it('is refused when any character of it was altered', () => {
    const signedToken = signToken(keys, claims);
    for (let i = 0; i < signedToken.length; i++) {
      const other = signedToken[i] === 'A' ? 'B' : 'A';
      const altered = signedToken.slice(0, i) + other + signedToken.slice(i + 1);
      refusal(() => verifySignedToken(keys, altered, expected, 0));
    }
  });

  it('is refused for another resource, tenant or token, and when it has expired', () => {
    const signedToken = signToken(keys, claims);
    expect(
      refusal(() => verifySignedToken(keys, signedToken, { resource: 'orders/43' }, 0)),
    ).toContain('orders/42');
    expect(
      refusal(() => verifySignedToken(keys, signedToken, { ...expected, tenant: 'bank' }, 0)),
    ).toContain('tenant');
    expect(
      refusal(() => verifySignedToken(keys, signedToken, { ...expected, token: 35 }, 0)),
    ).toContain('35');
    expect(refusal(() => verifySignedToken(keys, signedToken, expected, 10_000))).toContain(
      'expired',
    );
  });

  it('is refused when its key is unknown, or another key has the same id', () => {
    const signedToken = signToken(signerKeySet([generateSigningKey('other')]), claims);
    expect(refusal(() => verifySignedToken(keys, signedToken, expected, 0))).toContain(
      'unknown key',
    );
    const impostor = signToken(signerKeySet([generateSigningKey('2026-11')]), claims);
    expect(refusal(() => verifySignedToken(keys, impostor, expected, 0))).toContain('signature');
  });

  it('stays valid after a rotation, while the new key signs', () => {
    const old = signToken(keys, claims);
    const next = generateSigningKey('2026-12');
    const rotated = signerKeySet([next, { id: key.id, public: key.public }]);
    expect(verifySignedToken(rotated, old, expected, 0).token).toBe(34);
    expect(verifySignedToken(rotated, signToken(rotated, claims), expected, 0).token).toBe(34);
    refusal(() => verifySignedToken(signerKeySet([next]), old, expected, 0));
  });

  it.each([
    ['an id with a dot', { id: 'a.b' }, "isn't a valid key ID"],
    ['a short public key', { public: 'AAAA' }, "Key 2026-11 isn't an Ed25519 key"],
  ])('cannot have a key with %s', (_, wrong, why) => {
    expect(() => signerKeySet([{ ...key, ...wrong }])).toThrow(
      expect.objectContaining({ code: 'invalid-argument', message: expect.stringContaining(why) }),
    );
  });

  it('is refused if it is malformed', () => {
    for (const rubbish of ['', 'hf1', 'hf1....', 'hf1.2026-11.e30.e30', 'x'.repeat(10_000)]) {
      refusal(() => verifySignedToken(keys, rubbish, expected, 0));
    }
  });
});
