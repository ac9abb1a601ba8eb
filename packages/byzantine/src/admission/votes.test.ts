/** Tests how a single witness votes on leases, releases them, and prunes old votes. */

import { generateKeyPairSync } from 'node:crypto';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { turn } from '#support/waiting.ts';
import { type LocalGroup, startLocalGroup } from '#support/witnesses.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { publicEd25519 } from '../../../holdfast/src/base/node/ed25519.ts';
import type { LeaseClaims } from '../../../holdfast/src/model/certification.ts';
import { tokenByClock } from '../../../holdfast/src/model/new-epoch.ts';
import { Witness } from '../witness.ts';
import { signClaims, writeCertificate } from './certificates.ts';
import { writeRelease, writeRequest } from './messages.ts';

let clock: ManualClock;
let group: LocalGroup;
beforeEach(async () => {
  clock = new ManualClock();
  group = await startLocalGroup({ clock, locksMax: 2 });
});
afterEach(() => group[Symbol.asyncDispose]());

/**
 * Creates a grant with a 10-second lease, and helpers that send its requests to the first witness.
 */
function newGrant(name: 'alice' | 'bob', changes: Partial<LeaseClaims> = {}) {
  const { text: holder, secret } = group.keys[name];
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  clock.advance(1);
  const times = { token: tokenByClock(clock.wall()), expiresAtMs: clock.wall() + 10_000 };
  const claims = {
    group: 'all',
    lock: 'a',
    holder,
    key: publicEd25519(publicKey),
    ...times,
    ...changes,
  };
  const request = (certificate = '', expiresAtMs = claims.expiresAtMs) =>
    writeRequest({ claims: { ...claims, expiresAtMs }, certificate }, secret);
  return {
    ...claims,
    request,
    certificate: (signers = 3) =>
      writeCertificate(
        claims,
        group.members.slice(-signers).map(({ key }) => signClaims(claims, key)),
      ),
    ask: (...renewal: Parameters<typeof request>) =>
      group.members[0]!.votes.vote(request(...renewal)),
    release: (key = privateKey) => group.members[0]!.votes.release(writeRelease(request(), key)),
  };
}

async function letPrune(ms: number): Promise<void> {
  clock.advance(ms);
  await newGrant('bob', { lock: 'other' }).release();
  for (let i = 0; i < 5; i++) await turn();
}

async function restart(): Promise<void> {
  await using old = group.members[0]!;
  group.members[0] = await Witness.open(group.backends[0]!, {
    clock,
    policy: old.policy,
    locksMax: 2,
  });
}

test("a restarted witness doesn't sign the next grant until the previous lease has expired, allowing for clock skew", async () => {
  const first = newGrant('alice');
  await first.ask('', first.expiresAtMs + 5_000);
  await first.ask();
  await restart();
  clock.advance(15_998);
  await expect(newGrant('alice').ask()).rejects.toThrow('alice has the lock for another 1 ms');
  await newGrant('bob').ask();
});

test("a grant can't be released with another grant's key", async () => {
  const first = newGrant('alice');
  await first.ask();
  await expect(first.release(group.keys.alice.secret)).rejects.toMatchObject({
    code: 'invalid-proof',
  });
  await newGrant('alice', { token: first.token }).release();
  await expect(newGrant('bob').ask()).rejects.toThrow('has the lock');
  await first.release();
  await expect(first.ask(first.certificate())).rejects.toThrow('was released');
  const twin = newGrant('bob', { token: first.token });
  await expect(twin.ask(twin.certificate())).rejects.toThrow('is not above');
  await newGrant('bob').ask();
});

test("a lease request that arrives after its own release doesn't block the lock", async () => {
  const [first, late] = [newGrant('alice'), newGrant('bob')];
  await first.ask();
  await late.release();
  await first.release();
  await expect(late.ask()).rejects.toThrow('is not above');
  await newGrant('bob').ask();
});

test('a witness rejects invalid or unauthorized lease requests without storing anything', async () => {
  const before = await group.backends[0]!.records({ prefix: '', limit: 10 });
  const wrong: Record<string, Partial<LeaseClaims>> = {
    'from the future': { token: tokenByClock(clock.wall() + 1_100) },
    'too old': { token: tokenByClock(clock.wall() - 5_000) },
    'too long': { expiresAtMs: clock.wall() + 61_100 },
    expired: { expiresAtMs: clock.wall() },
    'not for the group': { group: 'other' },
    'no "holder" line': { holder: 'eve' },
    "wasn't signed": { holder: group.keys.bob.text },
    'not a signed lease request': { key: 'AAAA' },
  };
  for (const [why, changes] of Object.entries(wrong))
    await expect(newGrant('alice', changes).ask()).rejects.toThrow(why);
  await expect(newGrant('alice', { token: 2 ** 52 }).release()).rejects.toThrow('future');
  expect(await group.backends[0]!.records({ prefix: '', limit: 10 })).toEqual(before);
});

test("a witness that missed a grant needs the grant's unexpired certificate to sign its renewal", async () => {
  const missed = newGrant('alice');
  const others = [{ lock: 'b' }, { expiresAtMs: clock.wall() + 5_000 }].map((changes) =>
    newGrant('alice', { token: missed.token, key: missed.key, ...changes }).certificate(),
  );
  clock.advance(6_000);
  for (const wrong of ['', missed.certificate(2), newGrant('alice').certificate(), ...others])
    await expect(missed.ask(wrong)).rejects.toThrow('too old');
  await missed.ask(missed.certificate());
});

test("a witness doesn't sign a pruned token again after its clock is set back", async () => {
  const first = newGrant('alice');
  const wallMs = clock.wall();
  await first.ask();
  await letPrune(11_000);
  await restart();
  clock.setWall(wallMs);
  await expect(newGrant('bob', { token: first.token }).ask()).rejects.toThrow('too old');
  await newGrant('bob').ask();
});

test("replaying a request can't revive a released lease, even after the witness has pruned its votes", async () => {
  const long = newGrant('alice', { expiresAtMs: clock.wall() + 60_000 });
  await long.ask();
  await long.release();
  await newGrant('bob').ask();
  await letPrune(20_000);
  await expect(long.ask(long.certificate())).rejects.toThrow('is not above');
});

test("a holder that reaches its quota can't lock new names", async () => {
  const first = newGrant('alice');
  await first.ask();
  await restart();
  await newGrant('alice', { lock: 'b' }).ask();
  await expect(newGrant('alice', { lock: 'c' }).ask()).rejects.toMatchObject({ code: 'no-space' });
  await first.ask('', first.expiresAtMs + 30_000);
  await newGrant('bob', { lock: 'd' }).ask();
  await letPrune(12_000);
  await newGrant('alice', { lock: 'c' }).ask();
  await expect(newGrant('bob').ask()).rejects.toThrow('alice has the lock');
});
