/** Grants that are detached and resumed while the engine is slow or cannot be reached. */
import { describe, expect, it } from 'vitest';
import { beginHistory, setUp, TTL_MS } from '../../../../test/support/clients.ts';
import type { Rule, Verdict } from '../testing/verdicts.ts';
import { delayAnswer, dropAnswer, dropRequest, onMethod } from '../testing/verdicts.ts';

/** Cuts the connection when a claim moves. `first` is the verdict for the request that moves it. */
function cutAtMove(first: Verdict = dropRequest()): Rule {
  let isCut = false;
  return (call) => {
    if (isCut) return dropRequest();
    isCut = call.method === 'apply' && call.request.operations.some(({ type }) => type === 'move');
    return isCut ? first : undefined;
  };
}

it('a cooldown whose connection fails ends with its signal, and soon without one', async () => {
  const { hf, link, pass, finish } = await setUp({ ttl: '10m' });
  link.inject(cutAtMove());
  const caller = new AbortController();
  const [aborted, unlimited] = [
    hf.lock('a').cooldown('1h', { signal: caller.signal }),
    hf.lock('b').cooldown('1h'),
  ];
  await pass(1_000);
  caller.abort();
  await expect(finish(aborted, 75)).rejects.toMatchObject({
    code: 'cancelled',
    outcome: 'unknown',
  });
  await expect(finish(unlimited, 5_000)).rejects.toMatchObject({
    code: 'unavailable',
    outcome: 'unknown',
  });
});

it('a cooldown may be shorter than a second, and than the time of an answer', async () => {
  const { hf, other, link, clock, finish } = await setUp();
  expect(await hf.lock('a').cooldown('500ms')).toBe(true);
  await finish(other.lock('a').acquire());
  expect(clock.now()).toBe(500);
  link.inject(onMethod('open', delayAnswer(200)));
  expect(await finish(hf.lock('b').cooldown('20ms'))).toBe(true);
});

it('`detach` keeps the lock when the answer with its session is lost', async () => {
  const { hf, other, link, pass, finish } = await setUp();
  const loss = link.inject(onMethod('open', dropAnswer(), 2));
  const text = await finish(hf.lock('a').run((grant) => grant.detach({ ttl: '1h' })));
  await pass(3 * TTL_MS);
  expect([loss.hits, hf.stats().sessions, await other.lock('a').tryAcquire()]).toEqual([
    1,
    0,
    undefined,
  ]);
  expect((await other.resume(text)).held).toBe(true);
});

it('`detach` ends when the client closes', async () => {
  const { hf, link, pass, finish } = await setUp();
  link.inject(cutAtMove());
  const detaching = (await hf.lock('a').acquire()).detach();
  await pass(1_000);
  void hf.close();
  await expect(finish(detaching, 2_000)).rejects.toMatchObject({
    code: 'session-lost',
    outcome: 'unknown',
  });
});

it('a lock is free after a failed `detach`, also if the outage was longer than the session', async () => {
  const { hf, other, link, pass, finish } = await setUp();
  const grant = await hf.lock('a').acquire();
  const outage = link.inject(cutAtMove(dropAnswer()));
  await expect(finish(grant.detach({ ttl: '1h', wait: '2s' }))).rejects.toMatchObject({
    outcome: 'unknown',
  });
  await pass(3 * TTL_MS);
  expect(await other.lock('a').tryAcquire()).toBeUndefined();
  outage.uninstall();
  await finish(other.lock('a').acquire(), 2_000);
});

it('a lock is free after a `resume` that was applied, but given up', async () => {
  const { hf, other, link, finish } = await setUp();
  const text = await (await other.lock('a').acquire()).detach({ ttl: '1h' });
  const outage = link.inject(cutAtMove(dropAnswer()));
  await expect(finish(hf.resume(text, { wait: 100 }))).rejects.toMatchObject({
    outcome: 'unknown',
  });
  outage.uninstall();
  await finish(other.lock('a').acquire(), 2_000);
});

it('a refused cooldown or `detach` changes nothing', async () => {
  const { hf } = await setUp();
  await expect(hf.lock('a', { lockDelay: '10s' }).cooldown('1h')).rejects.toMatchObject({
    code: 'unsupported',
  });
  await expect(hf.lock('a').cooldown('0s')).rejects.toMatchObject({ code: 'invalid-argument' });
  const grant = await hf.lock('a').acquire({ wait: 0 });
  for (const options of [{ ttl: 0 }, { signal: AbortSignal.abort() }]) {
    await expect(grant.detach(options)).rejects.toMatchObject({ outcome: 'rejected' });
  }
  expect(grant.held).toBe(true);
});

it.each(['resume', 'renewDetached'] as const)(
  '%s refuses a text of an older history, which may have been used, and leaves its lock taken',
  async (method) => {
    const { hf, other, engine, finish, queues } = await setUp();
    const text = await (await other.lock('a').acquire()).detach({ ttl: '1h' });
    await beginHistory(engine);
    await expect(finish<unknown>(hf[method](text))).rejects.toMatchObject({ code: 'grant-lost' });
    expect(await queues()).toHaveLength(1);
  },
);

it('`releaseDetached` frees a lock of an older history', async () => {
  const { hf, other, engine, finish, queues } = await setUp();
  const text = await (await other.lock('a').acquire()).detach({ ttl: '1h' });
  await beginHistory(engine);
  await finish(hf.releaseDetached(text));
  expect(await queues()).toEqual([]);
});

describe.each(['resume', 'renewDetached', 'releaseDetached'] as const)('%s', (method) => {
  it('refuses the text of a lock that was released by force', async () => {
    const { hf, other } = await setUp();
    const text = await (await other.lock('a').acquire()).detach({ ttl: '1h' });
    await other.lock('a').forceRelease({ reason: 'a test' });
    await expect(hf[method](text)).rejects.toMatchObject({ code: 'grant-lost' });
  });
});
