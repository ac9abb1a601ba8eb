/** Scripted attacks on locks. Each returns the damage it did, or throws if it couldn't run. */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { draftLease } from '#support/servers/witnesses.ts';
import { openBackend } from '../../../../../holdfast/src/backend/open.ts';
import { systemClock } from '../../../../../holdfast/src/base/node/system.ts';
import { tokenByClock } from '../../../../../holdfast/src/model/new-epoch.ts';
import { writeRelease } from '../../../../src/admission/messages.ts';
import { imitateGrant, type Scene } from './scene.ts';

const CRASHED_LEASE_MS = 6_000;
/** The guide promises that the next holder gets the lock within one lease plus two seconds. */
export const RECOVERY_MS_MAX: number = CRASHED_LEASE_MS + 2_000;
const LEADER_LEASE_MS = 9_000;

/**
 * A Byzantine witness forwards a holder's request to get the full certificate, and then presents it
 * to the guards. Returns how many of its writes succeeded.
 */
export async function stealCertificate({ adversary, guards, lock, group }: Scene): Promise<number> {
  await using grant = await lock('alice', 'stolen').acquire();
  assert.equal(await guards.writeBoth(grant), 2, 'the holder writes');
  const { body, claims } = [...adversary.messages.values()].find(
    (one) => one.claims.lock === 'stolen',
  )!;
  await adversary.broadcast(body);
  assert(await adversary.canCertify(claims), 'the liar has the certificate');
  const certificate = await adversary.assemble(claims);
  // Also request the same lease for a key that the Byzantine witness controls.
  const own = draftLease(group.members[0]!.key, {
    lock: claims.lock,
    token: claims.token,
    holder: claims.holder,
  });
  await adversary.broadcast(own.request);
  const unsigned = await adversary.assemble(own.claims);
  const transplanted = unsigned.replace(/[^.]*$/, certificate.split('.')[2]!);
  let writes = await guards.writeUnsigned(claims, certificate);
  writes += await guards.writeBoth(imitateGrant({ claims, sign: own.sign }, certificate));
  for (const one of [certificate, unsigned, transplanted])
    writes += await guards.writeBoth(imitateGrant(own, one));
  assert.equal(await guards.writeBoth(grant), 2, 'the holder still writes');
  return writes;
}

/**
 * Two processes with the same holder key request the same token, and each request reaches different
 * honest witnesses first. They write to different guards, so a high-water mark can't stop them.
 * Returns how many of the second process's writes succeeded.
 */
export async function shareToken({ adversary, guards }: Scene, lock: string): Promise<number> {
  const first = adversary.intercept('alice', { lock });
  const second = adversary.intercept('alice', { lock, token: first.claims.token });
  await adversary.broadcast(first.request, { to: adversary.firstHalf });
  await adversary.broadcast(second.request);
  await adversary.broadcast(first.request);
  const writes = await guards.writeHttp(
    imitateGrant(second, await adversary.assemble(second.claims)),
  );
  const winner = imitateGrant(first, await adversary.assemble(first.claims));
  // This also confirms that guards accept a crafted request if it's signed with the right key.
  assert.equal(await guards.writeFile(winner), 1, 'the first writes a file');
  if (writes === 0) assert.equal(await guards.writeHttp(winner), 1, 'the first writes by HTTP');
  return writes;
}

/**
 * The backend grants a lock that's already held, while some honest witnesses have never heard of
 * the first holder and a Byzantine witness forges its release. Returns how many of the second
 * holder's writes succeeded.
 */
export async function grantTwice(
  { adversary, guards, lock, group }: Scene,
  name: string,
): Promise<number> {
  adversary.losses.set(
    name,
    (to, _, { holder }) =>
      holder === group.keys.alice.text &&
      adversary.honest.includes(to) &&
      !adversary.firstHalf.includes(to),
  );
  await using first = await lock('alice', name).acquire();
  const { body } = [...adversary.messages.values()].find(({ claims }) => claims.lock === name)!;
  await adversary.broadcast(writeRelease(body, group.members[0]!.key.secret), { path: '/release' });
  await using second = await lock('bob', name).tryAcquire();
  const writes = second ? await guards.writeHttp(second) : 0;
  assert.equal(await guards.writeFile(first), 1, 'the first writes');
  return writes;
}

/**
 * Tries to block a lock by requesting a huge token, an endless lease, or the wrong group, using
 * both a Byzantine witness's key and a real holder's key. Returns 1 if the lock ends up blocked.
 */
export async function blockLock({ adversary, lock, group }: Scene): Promise<number> {
  const laterMs = Math.floor(systemClock.wall()) + 600_000;
  const last = Number.MAX_SAFE_INTEGER;
  for (const wrong of [
    { token: last },
    { token: tokenByClock(laterMs) },
    { expiresAtMs: last },
    { expiresAtMs: laterMs },
    { group: 'other' },
  ]) {
    for (const key of [group.members[0]!.key, group.keys.alice]) {
      const { request, release } = draftLease(key, { lock: 'blocked', ...wrong });
      await adversary.broadcast(request);
      if (wrong.token) await adversary.broadcast(release, { path: '/release' });
    }
  }
  await using grant = await lock('bob', 'blocked').tryAcquire();
  return grant ? 0 : 1;
}

/**
 * Locks other names until every honest witness has pruned one lock. It then tries to lower their
 * floors with a low token, to reuse the pruned token, and to take over a leader's lock. Returns the
 * total number of bad signatures, lowered floors, and failed writes by the leader.
 */
export async function exploitPruning({ adversary, guards, lock }: Scene): Promise<number> {
  await using leader = await lock('alice', 'leader', LEADER_LEASE_MS).acquire();
  const renewedAtMs = systemClock.now() + LEADER_LEASE_MS;
  const briefly = (name: string) => ({
    lock: name,
    expiresAtMs: Math.floor(systemClock.wall()) + 3_000,
  });
  const { claims, request } = adversary.intercept('alice', briefly('victim'));
  await adversary.broadcast(request);
  assert(await adversary.canCertify(claims), 'the victim has a certificate');
  const countLowFloors = async (): Promise<number> => {
    const floors = await Promise.all(adversary.honest.map(({ directory }) => readFloor(directory)));
    return floors.filter((floor) => floor < claims.token).length;
  };
  for (let i = 0; systemClock.now() < renewedAtMs || (await countLowFloors()) > 0; i++) {
    assert(i < 60, 'the witnesses forget');
    await adversary.broadcast(adversary.intercept('bob', briefly(`other-${i}`)).request);
    await pause(700);
  }
  await adversary.broadcast(adversary.intercept('bob', { lock: 'low', token: 5 }).request);
  const again = await adversary.broadcast(
    adversary.intercept('bob', { lock: 'victim', token: claims.token }).request,
  );
  const usurped = await adversary.broadcast(adversary.intercept('bob', { lock: 'leader' }).request);
  return again + usurped + (await countLowFloors()) + (2 - (await guards.writeBoth(leader)));
}

async function readFloor(directory: string): Promise<number> {
  await using store = await openBackend(directory);
  const { items } = await store.records({ exactly: ['witness/floor'] });
  return Number(items[0]?.value ?? 0);
}

/**
 * Drops a holder's release while the Byzantine witnesses are unresponsive, and returns how many
 * milliseconds the next holder has to wait for the lock.
 */
export async function recover({ adversary, guards, lock }: Scene, name: string): Promise<number> {
  adversary.lies.set(name, 'never respond');
  const last = await lock('alice', name, CRASHED_LEASE_MS).acquire();
  adversary.losses.set(name, (_, path, { token }) => path === '/release' && token === last.token);
  await last.release();
  const endedAtMs = systemClock.now();
  await using next = await lock('bob', name).acquire();
  const waitMs = Math.round(systemClock.now() - endedAtMs);
  assert.equal(await guards.writeBoth(next), 2, 'the next holder writes');
  return waitMs;
}
