/**
 * Tests locks certified by witnesses. Each holder gets a separate backend, which simulates the
 * worst that a Byzantine backend can do.
 */
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { turn } from '#support/waiting.ts';
import { type LocalGroup, startLocalGroup } from '#support/witnesses.ts';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { ManualClock, sleep } from '../../holdfast/src/base/clock.ts';
import { connect } from '../../holdfast/src/client/client.ts';
import { openWitnesses } from './group.ts';
import { generateSecretKey, parseSecretKey } from './note.ts';

let clock: ManualClock;
let group: LocalGroup;
beforeEach(async () => {
  clock = new ManualClock();
  group = await startLocalGroup({ clock });
});
afterEach(() => group[Symbol.asyncDispose]());

async function join(name?: 'alice' | 'bob', policy?: string) {
  const locks = await connect('memory:', { clock, log() {} });
  onTestFinished(() => pass(2_000, locks.close()));
  const witnesses = group.open(name, policy);
  return { locks, witnesses, lock: locks.createLock('a', { witnesses }) };
}

async function pass<T>(ms: number, promise?: Promise<T>): Promise<T | undefined> {
  promise?.catch(() => {});
  for (let left = ms; left > 0; left -= 50) {
    await turn();
    clock.advance(50);
  }
  return await promise;
}

function silence(names: string): void {
  group.network = (sent) => (names.includes(sent.to) ? new Promise(() => {}) : group.deliver(sent));
}

test('witnesses keep a second holder out across renewals, even if its backend grants it the lock', async () => {
  const [alice, bob] = [await join('alice'), await join('bob')];
  const grant = await alice.lock.acquire();
  await pass(30_000);
  expect(await pass(2_000, bob.lock.tryAcquire())).toBeUndefined();
  await expect(pass(1_100, bob.lock.acquire({ waitTimeout: '1s' }))).rejects.toMatchObject({
    code: 'not-acquired',
    message: expect.stringContaining('alice has the lock'),
  });
  expect((await bob.locks.tryWithLock('a', () => {})).ran).toBe(true);
  expect(grant.toJSON()).toMatchObject({ held: true, backendId: 'witnesses-all' });
  await grant.release();
  expect(() => grant.certification!.sign(utf8('late'))).toThrow('released');
  expect((await bob.lock.acquire()).token).toBeGreaterThan(grant.token);
});

test('a leader steps down before its certificate expires if two witnesses are unresponsive', async () => {
  const { locks, witnesses } = await join('alice');
  silence('a');
  const leadership = await locks.election('a', { witnesses }).campaign();
  for (const name of 'abc') {
    silence(name);
    await pass(20_000);
  }
  expect(leadership.held).toBe(true);
  silence('ab');
  await pass(100);
  const { expiresAtMs } = await witnesses.verify(leadership.certification!.certificate);
  await pass(expiresAtMs - 1_000 - clock.wall());
  expect(leadership.signal.reason.message).toContain("didn't renew");
});

test("a holder that's paused past its deadline loses the lock even before any timer fires", async () => {
  const grant = await (await join('alice')).lock.acquire({ ttl: '1h' });
  clock.skip(59_000);
  expect(grant.ensureHeld).toThrow("didn't renew");
});

test.each(['held', 'still being requested'])(
  'closing the client waits for the release of a lease that is %s',
  async (state) => {
    const { locks, lock } = await join('alice');
    if (state !== 'held')
      group.network = (sent) => group.deliver(sent).then(() => new Promise(() => {}));
    lock.acquire().catch(() => {});
    await pass(200);
    group.network = (sent) => sleep(clock, 200).then(() => group.deliver(sent));
    const sinceMs = clock.now();
    expect(
      await pass(
        1_000,
        locks.close().then(() => clock.now() - sinceMs),
      ),
    ).toBeGreaterThanOrEqual(200);
    group.network = group.deliver;
    await (await join('bob')).lock.acquire();
  },
);

test("two holders that split the witnesses' votes each get the lock eventually", async () => {
  let requests = 0;
  // Split the first round of votes: Alice only reaches witnesses a and b, and Bob reaches c and d.
  group.network = async (sent) =>
    ++requests > 2 && requests <= 6 ? new Response('', { status: 503 }) : group.deliver(sent);
  const holders = [await join('alice'), await join('bob')];
  const tokens = await pass(
    3_000,
    Promise.all(holders.map(({ lock }) => lock.run(({ token }) => token))),
  );
  expect(new Set(tokens).size).toBe(2);
});

test("an unresponsive witness doesn't delay a request that arrives just as the previous lease expires", async () => {
  const [alice, bob] = [await join('alice'), await join('bob')];
  const grant = await alice.lock.acquire({ ttl: '6s' });
  // Witness b misses the release, so it keeps its vote until one second after the lease expires.
  silence('b');
  await pass(6_900, grant.release());
  silence('a');
  const sinceMs = clock.now();
  const waiting = bob.lock.acquire().then(() => clock.now() - sinceMs);
  expect(await pass(5_000, waiting)).toBeLessThan(500);
});

test('a holder stops retrying a witness that rejects its request once the other witnesses form a quorum', async () => {
  const { lock } = await join('alice');
  let rejections = 0;
  group.network = async (sent) => {
    if (sent.to !== 'a') return await sleep(clock, 1_000).then(() => group.deliver(sent));
    rejections++;
    return new Response('no', { status: 409 });
  };
  const granted = lock.acquire().then(() => rejections);
  expect(await pass(2_000, granted)).toBe(rejections);
});

test.each([200, 403, 409])(
  'a holder gets its lock even if one Byzantine witness responds with HTTP %d',
  async (status) => {
    group.network = async (sent) =>
      sent.to === 'a' ? new Response('AAAA', { status }) : group.deliver(sent);
    const { certification } = await (await join('alice')).lock.acquire();
    await group.open().verify(certification!.certificate);
  },
);

test("rejects a certificate that repeats signatures, or whose holder isn't allowed to hold the lock", async () => {
  const { certificate } = (await (await join('alice')).lock.acquire()).certification!;
  const [version, claims, encoded] = certificate.split('.');
  const two = Buffer.from(encoded!, 'base64url').subarray(68);
  const doubled = `${version}.${claims}.${Buffer.concat([two, two]).toString('base64url')}`;
  await expect(group.open().verify(doubled)).rejects.toThrow('Too few');
  const narrow = group.policy.replace(' *', ' ab a/*');
  await expect(group.open(undefined, narrow).verify(certificate)).rejects.toThrow(
    'no "holder" line',
  );
  const { locks, lock, witnesses } = await join('alice', narrow);
  await expect(lock.acquire()).rejects.toMatchObject({ code: 'permission-denied' });
  for (const name of ['ab', 'a/1']) await locks.acquire(name, { witnesses });
});

test("explains what's wrong with an invalid quorum, key, or witnesses option", async () => {
  expect(() => group.open('bob', group.policy.replace('all 3', 'all 2'))).toThrow(
    'Require at least 3',
  );
  expect(() => group.open('bob', group.policy.replace(' c d', ' c'))).toThrow('one group of all');
  const { locks, lock } = await join();
  await expect(lock.acquire()).rejects.toThrow("requires a holder's key");
  await expect(locks.acquire('a', { witnesses: { backendId: '' } as never })).rejects.toThrow(
    'openWitnesses',
  );
  const key = generateSecretKey('alice');
  expect(parseSecretKey(key).name).toBe('alice');
  expect(() => parseSecretKey(key.replace('alice', 'bob'))).toThrow('not a secret key');
  await expect(openWitnesses('x', { key })).rejects.toThrow('key must be the path of a file');
});
