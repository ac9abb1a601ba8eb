import { expect, test } from 'vitest';
import { ServerFixture } from '../../../test/security/server-fixture.ts';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import type { Engine } from '../../engine/contract.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { eventually, turn, within } from '../../testing/waiting.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import { KVService, LeaseService, LockService } from '../../wire/messages/methods.ts';
import { Scheduler } from '../../wire/net/limits/scheduler.ts';
import type { Call } from '../call.ts';
import { Admission, SLOTS } from './admission.ts';

const { cheap: CHEAP_SLOTS } = SLOTS.embedded;
const forever = (): Promise<never> => new Promise(() => {});

function open(): Admission {
  return new Admission({ synchronous: {} } as Engine, new Scheduler(new ManualClock()));
}

function callOf(group: string, parts: Partial<Call> = {}): Call {
  return {
    queueKey: { group, member: {} },
    signal: new AbortController().signal,
    ...parts,
  } as Call;
}

test('a group that fills its slots delays neither its renewals nor another group', async () => {
  const admission = open();
  void admission.cheap(callOf('eve'), forever, CHEAP_SLOTS);
  void admission.costly(callOf('eve'), forever);
  const begun: string[] = [];
  for (const group of ['eve', 'ann']) {
    for (const kind of ['renewal', 'cheap', 'costly'] as const) {
      void admission[kind](callOf(group), async () => begun.push(`${group} ${kind}`));
    }
  }
  await turn();
  expect(begun).toEqual(['eve renewal', 'ann renewal', 'ann cheap', 'ann costly']);
});

test('two costly calls run at once, and groups take turns', async () => {
  const admission = open();
  let [order, running, most] = ['', 0, 0];
  const send = (group: string): Promise<void> =>
    admission.costly(callOf(group), async () => {
      order += group;
      most = Math.max(most, ++running);
      await turn();
      running--;
    });
  await Promise.all([...'aaabbbccc'].map(send));
  expect([order, most]).toEqual(['abcabcabc', 2]);
});

test('a costly call holds no slot while its client has unread answers', async () => {
  const admission = open();
  const read = deferred<void>();
  const unread = [read.promise];
  const begun: string[] = [];
  const slow = callOf('ann', { whenAnswersRead: () => unread.pop() });
  const answer = admission.costly(slow, async () => begun.push('slow'));
  await admission.costly(callOf('ann'), async () => begun.push('other'));
  read.resolve();
  await answer;
  expect(begun).toEqual(['other', 'slow']);
});

test.each<[string, keyof Engine, Method, object, number]>([
  ['puts', 'txn', KVService.Put, { key: utf8('k') }, CHEAP_SLOTS],
  ['long puts', 'txn', KVService.Put, { key: utf8('k'), value: new Uint8Array(2 ** 20) }, 4],
  ['locks', 'txn', LockService.Lock, { name: utf8('a'), lease: 1n }, CHEAP_SLOTS],
  ['grants', 'grantLease', LeaseService.LeaseGrant, { TTL: 60 }, CHEAP_SLOTS],
  ['revocations', 'revokeLease', LeaseService.LeaseRevoke, { ID: 1n }, CHEAP_SLOTS],
])(
  '%s keep their slots after their client has left, and those that wait are dropped',
  async (_, name, method, request, room) => {
    await using memory = await openMemoryEngine();
    const engine = { ...memory };
    await using fixture = await ServerFixture.open({ engine });
    const disk = deferred<never>();
    let begun = 0;
    const waitForDisk = (): Promise<never> => {
      begun++;
      return disk.promise;
    };
    Object.assign(engine, { [name]: waitForDisk });
    const { clientMemory } = fixture.server.backend;
    for (let round = 0; round < 2; round++) {
      const client = fixture.client();
      for (let i = 0; i < room + 5; i++) client.unary(method, request).catch(() => {});
      await within(client.unary(KVService.Range, { key: utf8('k') }), 'a read');
      await eventually(() => begun >= room, 'the writes to reach the engine');
      client.destroy();
      await eventually(() => clientMemory.heldBytes === 0, 'the end of the connection');
    }
    await eventually(() => !fixture.server.backend.scheduler.isBusy, 'the end of the calls');
    disk.reject(new Error('the test is over'));
    await turn();
    expect(begun).toBe(room);
  },
);
