import { setTimeout as pause } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { eventually, turn, within } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { ServerFixture } from '../../../test/security/server-fixture.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import { KVService, LeaseService, LockService } from '../../wire/messages/methods.ts';
import { Scheduler } from '../../wire/net/limits/scheduler.ts';
import type { Call } from '../call.ts';
import { Admission, SLOTS } from './admission.ts';

const { cheap: CHEAP_SLOTS } = SLOTS.embedded;
const MIB = 2 ** 20;
const forever = (): Promise<never> => new Promise(() => {});

function open(clock = new ManualClock()): Admission {
  const kv = { synchronous: {}, capabilities: { requestBytesMax: 1 } } as Kv;
  return new Admission({ kv, clock, scheduler: new Scheduler(clock), valueBytesMax: 10 });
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

test.each<[string, keyof Kv, Method, object, number]>([
  ['puts', 'txn', KVService.Put, { key: utf8('k') }, CHEAP_SLOTS],
  ['long puts', 'txn', KVService.Put, { key: utf8('k'), value: new Uint8Array(2 ** 20) }, 4],
  ['locks', 'txn', LockService.Lock, { name: utf8('a'), lease: 1n }, CHEAP_SLOTS],
  ['grants', 'grantLease', LeaseService.LeaseGrant, { TTL: 60 }, CHEAP_SLOTS],
  ['revocations', 'revokeLease', LeaseService.LeaseRevoke, { ID: 1n }, CHEAP_SLOTS],
])(
  '%s keep their slots after their client has left, and those that wait are dropped',
  async (_, name, method, request, room) => {
    await using memory = await openMemoryKv();
    const kv = { ...memory };
    await using fixture = await ServerFixture.open({ kv });
    const disk = deferred<never>();
    let begun = 0;
    const waitForDisk = (): Promise<never> => {
      begun++;
      return disk.promise;
    };
    Object.assign(kv, { [name]: waitForDisk });
    const { clientMemory } = fixture.server.backend;
    for (let round = 0; round < 2; round++) {
      const client = fixture.client();
      for (let i = 0; i < room + 5; i++) client.unary(method, request).catch(() => {});
      await within(client.unary(KVService.Range, { key: utf8('k') }), 'a read');
      await eventually(() => begun >= room, 'the writes to reach the store');
      client.destroy();
      await eventually(() => clientMemory.heldBytes === 0, 'the end of the connection');
    }
    await eventually(() => !fixture.server.backend.scheduler.isBusy, 'the end of the calls');
    disk.reject(new Error('the test is over'));
    await turn();
    expect(begun).toBe(room);
  },
);

test('an answer that is not read keeps the slot of its call for one second', async () => {
  const clock = new ManualClock();
  const admission = open(clock);
  await admission.costly(callOf('ann', { answerBytes: 1 }), async () => {});
  const next = admission.costly(callOf('ann'), async () => clock.now());
  const sinceMs = clock.now();
  for (let i = 0; i < 20; i++)
    await turn()
      .then(turn)
      .then(() => clock.advance(100));
  expect((await next) - sinceMs).toBe(1_000);
});

test('clients that read long ranges together keep their connections', async () => {
  await using fixture = await ServerFixture.open({ clientMemoryBytesMax: 8 * MIB });
  const writer = fixture.client();
  for (let i = 0; i < 80; i++) {
    await writer.unary(KVService.Put, { key: utf8(`k${i}`), value: new Uint8Array(25_000) });
  }
  const list = async (): Promise<number> =>
    (await fixture.client().unary(KVService.Range, { key: utf8('k'), rangeEnd: utf8('l') })).kvs
      .length;
  expect(await Promise.all(Array.from({ length: 20 }, list))).toEqual(Array(20).fill(80));
});

test('all clients together request no more values from a remote store than fit into the budget', async () => {
  await using memory = await openMemoryKv({ requestBytesMax: MIB });
  const { synchronous: _, ...remote } = memory;
  let [running, most] = [0, 0];
  const range: Kv['range'] = async (request) => {
    if (request.key[0] === 0) return memory.range(request);
    most = Math.max(most, ++running);
    await pause(20);
    running--;
    return memory.range(request);
  };
  const options = { kv: { ...remote, range }, clientMemoryBytesMax: 8 * MIB };
  await using fixture = await (await ServerFixture.open(options)).withAccessControl();
  const clients = [await fixture.as('root'), await fixture.as('ann')];
  await Promise.all(
    Array.from({ length: 80 }, (_, i) =>
      clients[i % 2]!.unary(KVService.Range, { key: utf8('a') }),
    ),
  );
  expect(most).toBe(8);
});
