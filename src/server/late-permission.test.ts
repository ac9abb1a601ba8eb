/** A queued request is authorized again when it starts. A refused request does not delay other tenants. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { text, utf8 } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import type { EmbeddedEngine } from '../engine/embedded.ts';
import { openMemoryEngine } from '../engine/memory/engine.ts';
import { turn } from '../testing/waiting.ts';
import { decode, encode } from '../wire/messages/codec.ts';
import type { Method } from '../wire/messages/descriptor.ts';
import {
  ElectionService,
  KVService,
  LeaseService,
  LockService,
  WatchService,
} from '../wire/messages/methods.ts';
import { StoredAuthTokens } from './access/stored-tokens.ts';
import * as users from './access/users.ts';
import { Backend } from './backend.ts';
import type { Call } from './call.ts';
import { Readiness } from './services/health.ts';
import { services } from './services/index.ts';

const KEY = utf8('k');
const LEADER = { name: KEY, key: utf8('k/7'), rev: 1, lease: 7n };
const REQUESTS = [
  ['a put', KVService.Put, { key: KEY, value: KEY }],
  ['a range', KVService.Range, { key: KEY }],
  ['a lease', LeaseService.LeaseGrant, { ID: 9n, TTL: 60 }],
  ['an unlock', LockService.Unlock, { key: LEADER.key }],
  ['a proclamation', ElectionService.Proclaim, { leader: LEADER, value: KEY }],
] as const;

let clock: ManualClock;
let engine: EmbeddedEngine;
let backend: Backend;

beforeEach(async () => {
  clock = new ManualClock();
  engine = await openMemoryEngine({ clock });
  const options = {
    name: 'test',
    clientUrls: () => [],
    tokens: new StoredAuthTokens(engine, clock),
  };
  backend = await Backend.open({ engine, clock, ...options });
  await backend.access.change((before) => {
    let state = before;
    for (const name of ['root', 'ann', 'acme/eve', 'other/tom']) {
      state = users.grantRole(users.addUser(state, { name }), name, 'root');
    }
    return users.enable(state);
  });
});

afterEach(async () => {
  await backend.close();
  await engine.close();
});

function send(user: string, method: Method, request: object): Promise<unknown> {
  const found = services(backend, new Readiness()).get(method.path)!;
  const call = {
    identity: { user },
    address: '',
    signal: new AbortController().signal,
    countAnswerBytes: () => {},
    countBytesUntilEnd: () => true,
    header: () => undefined,
    connection: {},
    queueKey: { group: user, member: {} },
  };
  const decoded = decode(method.request, encode(method.request, request)) as never;
  const run = async (): Promise<unknown> => {
    if (found.kind === 'unary') return found.run(decoded, call as unknown as Call);
    const only = (async function* () {
      yield decoded;
    })();
    for await (const first of found.run(only, call as unknown as Call)) return first;
    return undefined;
  };
  return run();
}

/** Lets time pass until the answer is there. */
async function settled(answer: Promise<unknown>): Promise<unknown> {
  let isPending = true;
  const result = answer
    .catch((error: Error) => error.message)
    .finally(() => {
      isPending = false;
    });
  while (isPending) await pass(50);
  return result;
}

async function pass(ms: number): Promise<void> {
  for (let at = 0; at <= ms; at += 50) {
    for (let i = 0; i < 5; i++) await turn();
    if (at < ms) clock.advance(50);
  }
}

test.each(REQUESTS)(
  '%s that waits is refused when its user is deleted',
  async (_, method, request) => {
    // With a second tenant active, the large put uses up the share of Eve's tenant, so her next request waits.
    await send('other/tom', KVService.Put, { key: KEY });
    await send('acme/eve', KVService.Put, { key: KEY, value: new Uint8Array(300_000) });
    const ended: string[] = [];
    const response = send('acme/eve', method, request).then(
      () => ended.push('answered'),
      (error: Error) => ended.push(error.message),
    );
    await pass(0);
    expect(ended).toEqual([]);
    await backend.access.change((state) => users.deleteUser(state, 'acme/eve'));
    const { revision } = (await engine.status()).header;
    while (ended.length === 0) await pass(50);
    await response;
    expect(ended).toEqual([expect.stringContaining('invalid auth token')]);
    expect((await engine.status()).header.revision).toBe(revision);
    expect(await engine.operator!.leases()).toEqual([]);
  },
);

const CLAIMS = [
  ['a lock', LockService.Lock, 7n],
  ['a lock without a lease', LockService.Lock, 0n],
  ['a candidate', ElectionService.Campaign, 7n],
] as const;

test.each(CLAIMS)(
  '%s that waits for its turn gets no claim when its user loses the role',
  async (_, method, lease) => {
    await settled(send('acme/eve', LeaseService.LeaseGrant, { ID: 7n, TTL: 600 }));
    await send('other/tom', KVService.Put, { key: KEY });
    await settled(send('acme/eve', KVService.Put, { key: KEY, value: new Uint8Array(1_000_000) }));
    const answer = send('acme/eve', method, { name: KEY, lease });
    await pass(0);
    await backend.access.change((state) => users.revokeRole(state, 'acme/eve', 'root'));
    const { revision } = (await engine.status()).header;
    expect(await settled(answer)).toContain('permission denied');
    const { kvs } = await engine.range({ key: Uint8Array.of(0), end: Uint8Array.of(0) });
    expect(kvs.filter((kv) => text(kv.key).includes('/k/k/'))).toEqual([]);
    if (lease !== 0n) expect((await engine.status()).header.revision).toBe(revision);
  },
);

const FURTHER_REQUESTS = [
  ['a lock without a lease', LockService.Lock, { name: KEY }],
  ['an observer', ElectionService.Observe, { name: KEY }],
  ['a watch', WatchService.Watch, { createRequest: { key: KEY } }],
] as const;

test.each([...REQUESTS, ...FURTHER_REQUESTS])(
  '%s of a user without permission does not slow down the only active tenant',
  async (_, method, request) => {
    await backend.access.change((state) => users.addUser(state, { name: 'bob' }));
    await send('acme/eve', KVService.Put, { key: KEY });
    const refused = (await settled(send('bob', method, request))) as { cancelReason?: string };
    expect(refused.cancelReason ?? refused).toContain('permission denied');
    const value = new Uint8Array(300_000);
    const putTwice = async (): Promise<number> => {
      let answered = 0;
      const put = () => send('acme/eve', KVService.Put, { key: KEY, value }).then(() => answered++);
      void Promise.all([put(), put()]).catch(() => {});
      for (let i = 0; i < 100 && answered < 2; i++) await turn();
      return answered;
    };
    expect(await putTwice()).toBe(2);
    // Control: a second active tenant does slow it down.
    await send('ann', KVService.Put, { key: KEY });
    expect(await putTwice()).toBe(0);
  },
);
