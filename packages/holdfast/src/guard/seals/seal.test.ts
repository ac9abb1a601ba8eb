import { describe, expect, it } from 'vitest';
import { HoldfastError } from '../../model/errors.ts';
import type { SealClaims } from '../../model/seal.ts';
import { generateSealKey, sealKeySet, sealToken, verifySeal } from './seal.ts';

const key = generateSealKey('2026-11');
const keys = sealKeySet([key]);
const claims: SealClaims = {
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
    if (HoldfastError.is(error, 'token-unsealed')) return error.message;
    throw error;
  }
  throw new Error('it was accepted');
}

describe('a sealed token', () => {
  it('is verified with only the public key', () => {
    const publicOnly = sealKeySet([{ id: key.id, public: key.public }]);
    expect(verifySeal(publicOnly, sealToken(keys, claims), expected, 9_999)).toEqual(claims);
    expect(() => sealToken(publicOnly, claims)).toThrow('no key of this set can sign');
  });

  it('is refused when any character of it was altered', () => {
    const sealed = sealToken(keys, claims);
    for (let i = 0; i < sealed.length; i++) {
      const other = sealed[i] === 'A' ? 'B' : 'A';
      const altered = sealed.slice(0, i) + other + sealed.slice(i + 1);
      refusal(() => verifySeal(keys, altered, expected, 0));
    }
  });

  it('is refused for another resource, tenant or token, and when it has expired', () => {
    const sealed = sealToken(keys, claims);
    expect(refusal(() => verifySeal(keys, sealed, { resource: 'orders/43' }, 0))).toContain(
      'orders/42',
    );
    expect(refusal(() => verifySeal(keys, sealed, { ...expected, tenant: 'bank' }, 0))).toContain(
      'tenant',
    );
    expect(refusal(() => verifySeal(keys, sealed, { ...expected, token: 35 }, 0))).toContain('35');
    expect(refusal(() => verifySeal(keys, sealed, expected, 10_000))).toContain('expired');
  });

  it('is refused when its key is unknown, or another key has the same id', () => {
    const sealed = sealToken(sealKeySet([generateSealKey('other')]), claims);
    expect(refusal(() => verifySeal(keys, sealed, expected, 0))).toContain('not known');
    const impostor = sealToken(sealKeySet([generateSealKey('2026-11')]), claims);
    expect(refusal(() => verifySeal(keys, impostor, expected, 0))).toContain('signature');
  });

  it('stays valid after a rotation, while the new key signs', () => {
    const old = sealToken(keys, claims);
    const next = generateSealKey('2026-12');
    const rotated = sealKeySet([next, { id: key.id, public: key.public }]);
    expect(verifySeal(rotated, old, expected, 0).token).toBe(34);
    expect(sealToken(rotated, claims)).toContain('.2026-12.');
    refusal(() => verifySeal(sealKeySet([next]), old, expected, 0));
  });

  it.each([
    ['an id with a dot', { id: 'a.b' }, 'is not a key id'],
    ['a short public key', { public: 'AAAA' }, 'key 2026-11 is not an Ed25519 key'],
    ['a short secret', { secret: 'AAAA' }, 'key 2026-11 is not an Ed25519 key'],
  ])('cannot have a key with %s', (_, wrong, why) => {
    expect(() => sealKeySet([{ ...key, ...wrong }])).toThrow(
      expect.objectContaining({ code: 'invalid-argument', message: expect.stringContaining(why) }),
    );
  });

  it('is signed with the first key that has a secret', () => {
    const set = [{ id: 'next', public: key.public }, key, generateSealKey('older')];
    expect(sealToken(sealKeySet(set), claims)).toContain('.2026-11.');
  });

  it('is refused if it is malformed', () => {
    for (const rubbish of ['', 'hf1', 'hf1....', 'hf1.2026-11.e30.e30', 'x'.repeat(10_000)]) {
      refusal(() => verifySeal(keys, rubbish, expected, 0));
    }
  });
});
