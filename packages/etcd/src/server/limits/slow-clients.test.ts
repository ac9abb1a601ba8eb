/** Tests that a client can't delay changes to users and roles. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { eventually, turn, within } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import type { Kv } from '../../kv/contract.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { AuthService } from '../../wire/messages/methods.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import * as users from '../access/users.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { services } from '../services/index.ts';

const LARGE = { key: utf8('large/'), end: utf8('large0') };
const WRITTEN = utf8('written');

let kv: EmbeddedKv;
let backend: Backend;

beforeEach(async () => {
  kv = await openMemoryKv({ clock: new ManualClock() });
});

afterEach(async () => {
  await backend.close();
  await kv.close();
});

async function open(store: Kv): Promise<void> {
  const clock = new ManualClock();
  const options = {
    name: 'test',
    clientUrls: () => [],
    tokens: new StoredAuthTokens(store, clock),
  };
  backend = await Backend.open({ kv: store, clock, ...options });
  await backend.access.change((before) => {
    let state = before;
    for (const name of ['root', 'ann', 'eve']) {
      state = users.grantRole(users.addUser(state, { name }), name, 'root');
    }
    return users.enable(state);
  });
}

function callOf(user: string, parts: Partial<Call> = {}): Call {
  const connection = {};
  return {
    identity: { user },
    address: '',
    signal: new AbortController().signal,
    connection,
    queueKey: { group: user, member: connection },
    header: () => undefined,
    countAnswerBytes: () => {},
    countBytesUntilEnd: () => true,
    ...parts,
  };
}

/** A store in another process does not know which transactions read much. */
const asRemote = ({ synchronous: _synchronous, operator: _operator, ...rest }: Kv): Kv => rest;

test.each([
  ['an embedded store', (store: Kv) => store],
  ['a remote store', asRemote],
])('a client that does not read its responses delays no change of users, on %s', async (_, as) => {
  await open(as(kv));
  for (let i = 0; i < 10; i++) {
    const put = { type: 'put', key: utf8(`large/${i}`), value: new Uint8Array(300_000) } as const;
    await kv.txn({ success: [put] });
  }
  const room = deferred<void>();
  let isUnread = true;
  let isWaiting = false;
  const whenAnswersRead = (): Promise<void> | undefined => {
    isWaiting = true;
    return isUnread ? room.promise : undefined;
  };
  const write = backend.txn(
    {
      success: [
        { type: 'put', key: WRITTEN },
        { type: 'range', ...LARGE },
      ],
    },
    callOf('ann', { whenAnswersRead }),
  );
  const refused = expect(write).rejects.toThrow('invalid auth token');
  await eventually(() => isWaiting, 'the transaction to wait for its client');

  const change = backend.access.change((state) => users.deleteUser(state, 'ann'));
  await within(change, 'the change of users');
  isUnread = false;
  room.resolve();
  await refused;
  expect((await kv.range({ key: WRITTEN })).kvs).toEqual([]);
});

test('a change that waits for earlier writes delays neither other changes nor other servers', async () => {
  await open(kv);
  const other = await Backend.open({ ...backend.options, kv });
  const stop = new AbortController();
  const followed = other.access.follow(stop.signal).catch(() => {});
  const earlierWrites = deferred<void>();
  for (const { access } of [backend, other]) access.onChange(() => earlierWrites.promise);

  const { run } = services(backend).get(AuthService.UserDelete.path)!;
  const remove = (name: string) => run({ name } as never, callOf('root')) as Promise<object>;
  let answers = 0;
  const removed = ['ann', 'eve'].map((name) => remove(name).then(() => answers++));
  await eventually(() => other.access.state.users.size === 1, 'both changes on the other server');
  await turn();
  expect(answers).toBe(0);
  earlierWrites.resolve();
  await Promise.all(removed);
  stop.abort();
  await followed;
  await other.close();
});

test('the leases of a deleted user end while the deletion waits for earlier writes', async () => {
  await open(kv);
  const { id } = await backend.authorizedView(callOf('ann'), []).grantLease({ ttlMs: 60_000 });
  const earlierWrites = deferred<void>();
  backend.access.onChange(() => earlierWrites.promise);
  const { run } = services(backend).get(AuthService.UserDelete.path)!;
  const removed = run({ name: 'ann' } as never, callOf('root')) as Promise<object>;
  const hasEnded = (): Promise<boolean> =>
    kv.leaseInfo(id).then(
      () => false,
      () => true,
    );
  await eventually(hasEnded, 'the end of the lease').finally(() => earlierWrites.resolve());
  await removed;
});
