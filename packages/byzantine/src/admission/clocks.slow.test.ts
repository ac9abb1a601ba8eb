/**
 * Tests what happens when every clock is wrong in the same way. The holders, witnesses, and guard
 * share one clock, and each holder has its own backend.
 */
import { expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { draftLease } from '#support/servers/witnesses.ts';
import { turn } from '#support/waiting.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import { openMemoryBackend } from '../../../holdfast/src/backend/memory.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { guardFiles } from '../../../holdfast/src/guard/file/index.ts';
import { parseCertified, SignedUse } from '../../../holdfast/src/guard/grants/certified-grant.ts';
import { parsePolicy } from '../policy.ts';
import { createWitness, Witness } from '../witness.ts';
import { admit, type LockState, tokenAt, UNKNOWN_LOCK } from './rules.ts';

const DAY_MS = 86_400_000;
const RIGHT_MS = 1_750_000_000_000;

async function start(aheadMs = 0) {
  const clock = new ManualClock({ wallMs: RIGHT_MS + aheadMs });
  const group = await startLocalGroup({ clock });
  onTestFinished(() => group[Symbol.asyncDispose]());
  const directory = temporaryDirectory();
  const pass = async <T>(ms: number, promise?: Promise<T>): Promise<T | undefined> => {
    promise?.catch(() => {});
    for (let left = ms; left > 0; left -= 100) {
      await turn();
      clock.advance(100);
    }
    return await promise;
  };
  const join = async (name: 'alice' | 'bob', policy?: string) => {
    const locks = await connect('memory:', { clock, ttl: '10s', log() {} });
    const witnesses = group.open(name, policy);
    const guard = await guardFiles(directory, { locks, lock: '{name}', witnesses, clock });
    onTestFinished(() => guard.close().then(() => pass(2_000, locks.close())));
    const lock = (resource: string) => locks.createLock(resource, { witnesses });
    const write = (resource: string) =>
      guard.withLock(resource, (files, { token }) => files.write(resource, name).then(() => token));
    const rejection = (resource: string) =>
      pass(
        1_100,
        lock(resource)
          .acquire({ waitTimeout: '1s' })
          .then(
            () => 'granted',
            ({ message }) => `${message}`,
          ),
      );
    return { witnesses, lock, write, rejection };
  };
  const setAhead = (ms: number) => clock.setWall(RIGHT_MS + clock.now() + ms);
  return { clock, group, pass, join, setAhead };
}

test.each([
  ['jump a day ahead', 0, DAY_MS],
  ['are a day ahead from the start', DAY_MS, DAY_MS],
  ['jump a century ahead', 0, 36_500 * DAY_MS],
])(
  'if the clocks %s and are then corrected, adding the policy line that the error suggests makes locks work again',
  async (_, atStartMs, laterMs) => {
    const { clock, group, pass, join, setAhead } = await start(atStartMs);
    setAhead(laterMs);
    const alice = await join('alice');
    const requests: string[] = [];
    group.network = (sent) => {
      if (sent.path === '/sign-lease') requests.push(sent.body);
      return group.deliver(sent);
    };
    const first = await alice.write('a');
    await pass(12_000);
    const grant = await alice.lock('b').acquire();
    const { certificate } = grant.certification!;
    await grant.release();
    await pass(200);
    group.network = group.deliver;
    const present = async (policy?: string) => {
      const witnesses = group.open(undefined, policy);
      const use = new SignedUse(await witnesses.verify(certificate), 1);
      (await parseCertified(use, witnesses, clock)).ensureHeld!();
    };
    await present();

    setAhead(0);
    await group.restart();
    const rejection = await alice.rejection('new');
    expect(rejection).toContain('Its clock was set back');
    await expect(present()).rejects.toThrow('from the future');

    const policy = `${group.policy}\n${/ahead \d+/.exec(rejection!)}`;
    await group.restart(policy);
    const bob = await join('bob', policy);
    await expect(present(policy)).rejects.toThrow('expired');
    for (const body of requests)
      expect((await group.deliver({ to: 'a', path: '/sign-lease', body })).ok).toBe(false);
    for (const name of ['a', 'b', 'new'])
      expect(await bob.write(name)).toBeGreaterThan(Math.max(first, grant.token));
    expect(await alice.rejection('old')).toContain('the policies have different "ahead" lines');
  },
  60_000,
);

test('a lock that was renewed while the clocks were ahead is reported as a clock problem, not as held', async () => {
  const { pass, join, setAhead } = await start();
  const [alice, bob] = [await join('alice'), await join('bob')];
  await alice.lock('a').acquire();
  setAhead(DAY_MS);
  await pass(4_000);
  setAhead(0);
  expect(await bob.rejection('a')).toContain('Its clock was set back');
});

test.each(['run', 'restart'])(
  'if the clocks jump forward while witnesses %s, the next holder still waits for the lease to expire',
  async (how) => {
    const { group, pass, join, setAhead } = await start();
    const [alice, bob] = [await join('alice'), await join('bob')];
    const grant = await alice.lock('a').acquire();
    // Alice can no longer reach the witnesses, so she considers her lease valid until its deadline.
    const isFromAlice = (body: string) =>
      Buffer.from(body.split('\n')[1]!, 'base64url').includes('alice');
    group.network = async (sent) =>
      sent.path === '/release' || isFromAlice(sent.body)
        ? new Response('', { status: 503 })
        : group.deliver(sent);
    setAhead(DAY_MS);
    if (how === 'restart') await group.restart();
    const overlaps = bob
      .lock('a')
      .acquire()
      .then(() => grant.held);
    expect(await pass(12_000, overlaps)).toBe(false);
  },
);

test('the holder shortens its lease if the clocks jump forward during its request', async () => {
  const { clock, group, join, setAhead } = await start();
  const alice = await join('alice');
  group.network = (sent) => {
    setAhead(4_000);
    return group.deliver(sent);
  };
  const { certification } = await alice.lock('a').acquire();
  clock.skip(5_000);
  expect(certification!.isLive).toBe(false);
});

test('a holder keeps its lock if the clocks jump forward during a renewal', async () => {
  const { group, pass, join, setAhead } = await start();
  const grant = await (await join('alice')).lock('a').acquire();
  group.network = (sent) => group.deliver(sent).finally(() => setAhead(60_000));
  await pass(12_000);
  expect(grant.held).toBe(true);
});

test('after the clocks are set back, waiting as long as the error suggests is enough to get the lock', async () => {
  const { clock, group, pass, join, setAhead } = await start();
  await (await join('alice')).lock('a').acquire();
  setAhead(100_000);
  await pass(4_000);
  group.network = async (sent) =>
    sent.path === '/release' ? new Response('', { status: 503 }) : group.deliver(sent);
  setAhead(0);
  const rejection = await (await join('bob')).rejection('a');
  clock.skip(Number(/wait (\d+) s/.exec(rejection!)![1]) * 1_000);
  expect(await (await join('bob')).rejection('a')).toBe('granted');
});

test("a stored vote that's missing its timestamps still blocks other holders", () => {
  const claims = { group: 'all', lock: 'a', key: 'k', holder: 'bob', token: tokenAt(RIGHT_MS) };
  const vote = { token: 1, key: 'other', holder: 'alice', expiresAtMs: RIGHT_MS + 5_000 };
  const state = { ...UNKNOWN_LOCK, vote } as LockState;
  const situation = { nowMs: RIGHT_MS, steadyMs: 0, floor: 0, isCertified: false };
  expect(() => admit(state, { ...claims, expiresAtMs: RIGHT_MS + 5_000 }, situation)).toThrow(
    'alice has the lock',
  );
});

test.each(['restart', 'resume'])(
  'witnesses that %s after a year start signing immediately',
  async (how) => {
    const { clock, group, join } = await start();
    const first = await (await join('alice')).write('a');
    clock.skip(365 * DAY_MS);
    if (how === 'restart') await group.restart();
    expect(await (await join('bob')).write('a')).toBeGreaterThan(first);
  },
);

test('a new witness waits the usual time before signing, even if its clock was ahead when it first started', async () => {
  const { clock, group, setAhead } = await start(DAY_MS);
  await using backend = openMemoryBackend();
  const { text } = await createWitness(backend, { name: 'a' });
  const policy = parsePolicy(group.policy.replace(group.members[0]!.key.text, text));
  await (await Witness.open(backend, { policy, clock }))[Symbol.asyncDispose]();
  setAhead(0);
  await using witness = await Witness.open(backend, { policy, clock });
  await expect(
    witness.signLease(draftLease(group.keys.alice, { lock: 'a' }).request),
  ).rejects.toThrow('will start signing in 67000 ms');
});
