/**
 * Tests that a stream with many watches doesn't block the event loop. Calls the Watch service
 * directly, without a network.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { relayWatch } from '../../kv/model/watch/relay.ts';
import { decode, encode } from '../../wire/messages/codec.ts';
import type { WatchResponseInit } from '../../wire/messages/gen/rpc.ts';
import { WatchService } from '../../wire/messages/methods.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import * as users from '../access/users.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import type { StreamHandler } from './service.ts';
import { watchService } from './watch.ts';

const WATCHES = 100;

/** Each reading advances the clock by a millisecond. */
class SlowClock extends ManualClock {
  #readings = 0;

  override now(): number {
    return super.now() + this.#readings++;
  }
}

interface StreamOptions {
  readonly user?: string;
  readonly finalRequest?: object;
  readonly count?: number;
  /** Ends the call. */
  readonly abortController?: AbortController;
}

/** Opens a stream with `count` watches of `k`, and then sends the request `finalRequest`. */
async function* openWatches(
  backend: Backend,
  { user, finalRequest, count = WATCHES, abortController = new AbortController() }: StreamOptions,
): AsyncGenerator<WatchResponseInit> {
  const call = {
    identity: { user },
    signal: abortController.signal,
    queueKey: { group: '', member: {} },
    countAnswerBytes: () => {},
    countBytesUntilEnd: () => true,
  } as unknown as Call;
  const { request } = WatchService.Watch;
  const decoded = (init: object): object => decode(request, encode(request, init)) as object;
  async function* requests(): AsyncGenerator<object> {
    const create = decoded({ createRequest: { key: utf8('k') } });
    for (let i = 0; i < count; i++) yield create;
    if (finalRequest) yield decoded(finalRequest);
  }
  const [handler] = watchService(backend) as [StreamHandler];
  try {
    yield* handler.run(
      requests() as AsyncIterable<never>,
      call,
    ) as AsyncIterable<WatchResponseInit>;
  } finally {
    abortController.abort();
  }
}

/** Waits until `count()` reaches `WATCHES`. Returns its largest increase in one event-loop turn. */
async function mostInOneTurn(count: () => number): Promise<number> {
  let most = 0;
  for (let before = count(); before < WATCHES; ) {
    await nextTurn();
    most = Math.max(most, count() - before);
    before = count();
  }
  return most;
}

function openBackend(kv: Kv): Promise<Backend> {
  const clock = new SlowClock();
  const tokens = new StoredAuthTokens(kv, clock);
  const options = { name: 'test', clientUrls: () => [], tokens };
  return Backend.open({ kv, clock, ...options });
}

test('a progress request is spread over several event-loop turns and gets one response', async () => {
  await using kv = await openMemoryKv({ clock: new ManualClock() });
  let asked = 0;
  const watch: Kv['watch'] = (request, options) => {
    const inner = kv.watch(request, options);
    const close = (): Promise<void> => inner.close();
    return {
      created: inner.created,
      requestProgress: () => {
        asked++;
        inner.requestProgress();
      },
      close,
      [Symbol.asyncDispose]: close,
      [Symbol.asyncIterator]: () => inner[Symbol.asyncIterator](),
    };
  };
  const backend = await openBackend({ ...kv, watch });
  await kv.txn({ success: [{ type: 'put', key: utf8('other') }] });
  const { revision } = (await kv.status()).header;
  const answers: WatchResponseInit[] = [];
  const reading = (async () => {
    for await (const answer of openWatches(backend, { finalRequest: { progressRequest: {} } })) {
      answers.push(answer);
      if (answers.length > WATCHES) break;
    }
  })();
  expect(await mostInOneTurn(() => asked)).toBeLessThan(WATCHES / 4);
  await reading;
  expect(answers.at(-1)).toMatchObject({ watchId: -1, header: { revision } });
  await backend.close();
});

test('revoking a permission cancels the watches over several event-loop turns, and they send no events meanwhile', async () => {
  await using kv = await openMemoryKv({ clock: new ManualClock() });
  const backend = await openBackend(kv);
  const { access } = backend;
  for (const name of ['root', 'ann']) {
    await access.change((state) => users.addUser(state, { name }));
    await access.change((state) => users.grantRole(state, name, 'root'));
  }
  await access.change(users.enable);
  let [created, ended, events] = [0, 0, 0];
  const reading = (async () => {
    for await (const answer of openWatches(backend, { user: 'ann' })) {
      if (answer.created) created++;
      if (answer.canceled) ended++;
      events += answer.events?.length ?? 0;
      if (ended === WATCHES) break;
    }
  })();
  while (created < WATCHES) await nextTurn();
  const changing = access.change((state) => users.revokeRole(state, 'ann', 'root'));
  // Waits on microtasks, so that no event-loop turn passes.
  while (access.state.users.get('ann')!.roles.length > 0) await Promise.resolve();
  const writing = kv.txn({ success: [{ type: 'put', key: utf8('k') }] });
  expect(await mostInOneTurn(() => ended)).toBeLessThan(WATCHES / 4);
  await Promise.all([writing, changing, reading]);
  expect(events).toBe(0);
  await backend.close();
});

test('a progress response never has a lower revision than an event already sent', async () => {
  await using kv = await openMemoryKv();
  const backend = await openBackend(kv);
  const { status } = backend.kvCalls;
  // A write comes between the request and its response.
  backend.kvCalls.status = async () => {
    const before = await status.call(backend.kvCalls);
    await kv.txn({ success: [{ type: 'put', key: utf8('k') }] });
    return before;
  };
  let newest = 0;
  const idsWithProgress = new Set<unknown>();
  for await (const { created, events, header, watchId } of openWatches(backend, {
    finalRequest: { progressRequest: {} },
  })) {
    const revision = Number(header?.revision);
    if (events?.length) newest = revision;
    if (created || events?.length) continue;
    expect(revision).toBeGreaterThanOrEqual(newest);
    idsWithProgress.add(watchId);
    if (watchId === -1 || idsWithProgress.size === WATCHES) break;
  }
  expect(newest).toBeGreaterThan(0);
  await backend.close();
});

test('when a call ends, closing its watches is spread over several event-loop turns', async () => {
  await using kv = await openMemoryKv({ clock: new ManualClock() });
  const count = 2_500;
  let ended = 0;
  const watch: Kv['watch'] = (request, options) =>
    relayWatch(kv.watch(request, options), {
      onEnd: () => ended++,
    });
  const abortController = new AbortController();
  const backend = await openBackend({ ...kv, watch });
  const answers = openWatches(backend, { count, abortController });
  for (let i = 0; i < count; i++) await answers.next();
  const pending = answers.next().catch(() => {});
  abortController.abort();
  await nextTurn();
  expect(ended).toBeLessThan(count);
  await pending;
  expect(ended).toBe(count);
  await backend.close();
});

test('a watch id of 2^53 - 1 or more is refused', async () => {
  await using kv = await openMemoryKv({ clock: new ManualClock() });
  const backend = await openBackend(kv);
  const answerTo = async (watchId: number): Promise<WatchResponseInit | undefined> => {
    const finalRequest = { createRequest: { key: utf8('k'), watchId } };
    for await (const answer of openWatches(backend, { count: 0, finalRequest })) return answer;
    return undefined;
  };
  const largest = Number.MAX_SAFE_INTEGER - 1;
  expect(await answerTo(largest)).toMatchObject({ created: true, watchId: largest });
  expect(await answerTo(largest + 1)).toMatchObject({ canceled: true });
  await backend.close();
});
