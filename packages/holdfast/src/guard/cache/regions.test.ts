/** Tests purging pages in several regions, and the outbox that retries unconfirmed purges. */

import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, expect, it } from 'vitest';
import { listening } from '#support/listening.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { inBackground, ManualClock } from '../../base/clock.ts';
import { MarkTable } from '../marks/mark-table.ts';
import { CacheAgent, type CacheTarget } from './agent.ts';
import { openPurgeOutbox, PurgeOutbox } from './outbox.ts';
import { type CacheRegion, purgeRegions } from './regions.ts';

const GRANT = JSON.stringify({ lock: 'page', token: '7' });

const grantWith = (token: number): string => JSON.stringify({ lock: 'page', token });
/** Every agent rejects this grant, because its lock was lost before it was serialized. */
const expiredGrant = (token: number): string =>
  JSON.stringify({ lock: 'page', token, held: false });

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

/** Starts a region whose caches store nothing. `broken` says how many purges each cache rejects. */
async function startRegion(name: string, broken: readonly number[]) {
  const origin = await listening(
    createServer((_, response) => response.setHeader('cache-control', 'no-store').end()),
    closing,
  );
  const caches = broken.map((refusals, i): CacheTarget => {
    let left = refusals;
    const purge = async (): Promise<void> => {
      if (left-- > 0) throw new Error('out of order');
    };
    return { url: `${origin}/?${i}`, purge };
  });
  const agent = new CacheAgent(new MemoryMarks(), {
    origin,
    caches,
    purgeTimeout: 1,
  });
  const control = createServer((request, response) => void agent.control(request, response));
  const url = await listening(control, closing);
  const region: CacheRegion = { name, url, caches: caches.map((cache) => cache.url) };
  return { agent, region };
}

it('names the caches that have not confirmed a purge', async () => {
  // This clock only advances during the backoff between attempts, and skips it without waiting.
  const clock = new ManualClock();
  const wakeAt = (atMs: number, wake: () => void): (() => void) => {
    clock.advanceTo(Math.max(atMs, clock.now()));
    setImmediate(wake);
    return () => {};
  };
  const hurried = { ...inBackground(clock), wakeAt };
  const { region: east } = await startRegion('east', [0, 0]);
  const { region: west } = await startRegion('west', [Infinity, 0]);
  const gone: CacheRegion = { name: 'north', url: 'http://127.0.0.1:1', caches: ['a', 'b'] };
  const unconfirmed = await purgeRegions(GRANT, '/page', [east, west, gone], { clock: hurried });
  // The outcome is unknown because the agent may have purged some of its caches.
  const error = { code: 'unavailable', outcome: 'unknown' };
  expect(unconfirmed).toMatchObject([
    { region: 'west', cache: west.caches[0], error },
    { region: 'north', cache: 'a', error },
    { region: 'north', cache: 'b', error },
  ]);
});

it.each([null, 1.5, 'abc', 0])('a purge rejects `floor: %s` up front', async (given) => {
  const floor = given as never;
  const refusal = { code: 'invalid-token' };
  const { agent, region } = await startRegion('east', [0]);
  await expect(agent.purge(GRANT, '/page', { floor })).rejects.toMatchObject(refusal);
  expect(await agent.floor('/page')).toBe(0);
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-outbox-'));
  const outbox = await openPurgeOutbox(directory, [region]);
  closing.push(
    () => rmSync(directory, { recursive: true }),
    () => outbox.close(),
  );
  await expect(outbox.purge(GRANT, '/page', { floor })).rejects.toMatchObject(refusal);
  expect(await outbox.retry()).toEqual([]);
});

it.each([5, '5'])(
  'a purge accepts `floor: %j`, because database drivers return tokens as numbers or strings',
  async (floor) => {
    const { agent } = await startRegion('east', [0]);
    const admitted = agent.purge(GRANT, '/page', { floor: floor as never });
    await expect(admitted.then(() => agent.floor('/page'))).resolves.toBe(5);
  },
);

it("doesn't mistake another service's 204 for a confirmation", async () => {
  const url = await listening(
    createServer((_, response) => response.writeHead(204).end()),
    closing,
  );
  const region = { name: 'east', url, caches: ['a'] };
  expect(await purgeRegions(GRANT, '/page', [region], { waitTimeout: 100 })).toMatchObject([
    { cache: 'a' },
  ]);
});

it('an outbox requires at least one region, because it would otherwise drop its purges', () => {
  return expect(openPurgeOutbox('/nowhere/at/all', [])).rejects.toThrow('at least one region');
});

it('retries a purge until all caches have confirmed it', async () => {
  const { region } = await startRegion('east', [2, 1]);
  const waitTimeout = Number.POSITIVE_INFINITY;
  expect(await purgeRegions(GRANT, '/page', [region], { waitTimeout })).toEqual([]);
});

it('reports `stale-token` for a region that has already applied a newer purge', async () => {
  const { agent, region } = await startRegion('east', [0]);
  await agent.purge({ lock: 'page', token: 8 }, '/page');
  const [only] = await purgeRegions(GRANT, '/page', [region]);
  expect(only).toMatchObject({ error: { code: 'stale-token', details: { mark: 8 } } });
});

it('an older holder can still purge a page after a newer holder has purged a different page', async () => {
  const options = { lock: 'pages', origin: 'http://127.0.0.1:1', caches: [] };
  const agent = new CacheAgent(new MemoryMarks(), options);
  await agent.purge({ lock: 'pages', token: 8 }, '/other');
  await agent.purge({ lock: 'pages', token: 7 }, '/page');
  const late = agent.purge({ lock: 'pages', token: 7 }, '/other');
  await expect(late).rejects.toMatchObject({ code: 'stale-token' });
});

it("rejects a region without caches, because it couldn't report any of them as unconfirmed", async () => {
  const region = { name: 'east', url: 'http://127.0.0.1:1', caches: [] };
  await expect(purgeRegions(GRANT, '/page', [region])).rejects.toThrow("doesn't list any caches");
});

it('purges the page "/" under the lock "(home)"', async () => {
  const { region } = await startRegion('east', [0]);
  const grant = JSON.stringify({ lock: '(home)', token: '7' });
  expect(await purgeRegions(grant, '/', [region])).toEqual([]);
});

it("doesn't treat a login redirect or a 403 from another server as the agent's response", async () => {
  const login = createServer((request, response) => {
    if (request.url === '/login') response.end('Please log in');
    else if (request.url === '/page') response.writeHead(302, { location: '/login' }).end();
    else response.writeHead(403).end('Forbidden');
  });
  const region = { name: 'east', url: await listening(login, closing), caches: ['a'] };
  const purge = (target: string) => purgeRegions(GRANT, target, [region], { waitTimeout: 50 });
  expect(await purge('/page')).toMatchObject([{ error: { code: 'unavailable' } }]);
  expect(await purge('/other')).toMatchObject([{ error: { code: 'unavailable' } }]);
});

it("finishes even if an agent doesn't respond", async () => {
  const url = await listening(createServer(), closing);
  const region = { name: 'east', url, caches: ['a'] };
  expect(await purgeRegions(GRANT, '/page', [region], { waitTimeout: 50 })).toHaveLength(1);
});

/** Returns a function that opens outboxes in one shared directory, as separate processes would. */
function outboxes(): (regions: readonly CacheRegion[]) => PurgeOutbox {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-outbox-'));
  closing.push(() => rmSync(directory, { recursive: true }));
  return (regions) => {
    const outbox = new PurgeOutbox(MarkTable.open(directory), regions);
    closing.push(() => outbox.close());
    return outbox;
  };
}

it("a pending purge in the outbox isn't replaced by one with a lower `floor`", async () => {
  const { agent, region } = await startRegion('east', [0]);
  const open = outboxes();
  const cutOff = open([{ ...region, url: 'http://127.0.0.1:1' }]);
  await cutOff.purge(GRANT, '/page', { waitTimeout: 50 });
  await cutOff.purge(GRANT, '/page', { waitTimeout: 50, floor: 5 });
  await cutOff.close();
  await open([region]).retry();
  expect(await agent.floor('/page')).toBe(7);
});

it("a new outbox retries the purges that an earlier one didn't finish", async () => {
  const { agent, region } = await startRegion('east', [0]);
  let receive = (): void => {};
  const received = new Promise<void>((resolve) => {
    receive = resolve;
  });
  const silent = { ...region, url: await listening(createServer(receive), closing) };
  const open = outboxes();
  const failed = open([silent]);
  // Simulate the sender's process exiting while it waits for the response.
  void failed.purge(GRANT, '/page').catch(() => {});
  await received;
  await failed.close();

  const next = open([region]);
  expect(await next.retry()).toEqual([]);
  expect(await agent.floor('/page')).toBe(7);
  await agent.purge({ lock: 'page', token: 8 }, '/page');
  // The confirmed purge isn't sent again. If it were, the agent would now reject it.
  expect(await next.retry()).toEqual([]);
});

it("confirming one purge doesn't remove a later purge of the same page from the outbox", async () => {
  const { agent, region } = await startRegion('east', [0]);
  const asked: (() => void)[] = [];
  const slow = createServer((request, response) => {
    asked.push(() => void agent.control(request, response));
  });
  const outbox = outboxes()([{ ...region, url: await listening(slow, closing) }]);
  const first = outbox.purge(GRANT, '/page');
  await expect.poll(() => asked.length).toBe(1);
  const second = outbox.purge(GRANT, '/page', { waitTimeout: 1 });
  expect(await second).toHaveLength(1);
  asked[0]!();
  expect(await first).toEqual([]);
  const before = asked.length;
  const again = outbox.retry();
  await expect.poll(() => asked.length).toBeGreaterThan(before);
  asked.at(-1)!();
  expect(await again).toEqual([]);
});

it('an outbox only keeps a purge as long as retrying it could help', async () => {
  const { agent, region } = await startRegion('east', [0]);
  const open = outboxes();
  const cutOff = open([{ ...region, url: 'http://127.0.0.1:1' }]);
  await expect(cutOff.purge(GRANT, '/a/../page')).rejects.toThrow(/doesn't need to be purged/);
  expect(await cutOff.retry()).toEqual([]);
  const unconfirmed = await cutOff.purge(GRANT, '/page', { waitTimeout: 1 });
  expect(unconfirmed).toMatchObject([{ error: { code: 'unavailable' } }]);
  await agent.purge({ lock: 'page', token: 8 }, '/page');
  const connected = open([region]);
  expect(await connected.retry()).toMatchObject([{ error: { code: 'stale-token' } }]);
  expect(await connected.retry()).toEqual([]);
});

it('a purge with an expired grant stays in the outbox until a later holder retries it', async () => {
  const { agent, region } = await startRegion('east', [0]);
  const outbox = outboxes()([region]);
  const refused = [{ error: { message: expect.stringContaining('no longer held') } }];
  expect(await outbox.purge(expiredGrant(7), '/page')).toMatchObject(refused);
  expect(await outbox.retry()).toMatchObject(refused);
  expect(await outbox.retry()).toMatchObject(refused);
  const renewed: string[] = [];
  const renew = async (path: string): Promise<string> => {
    renewed.push(path);
    return grantWith(9);
  };
  expect(await outbox.retry({ renew })).toEqual([]);
  // The origin has no content from the later holder, so the page's floor must not rise to that
  // holder's token.
  expect(await agent.floor('/page')).toBe(7);
  expect(await outbox.retry({ renew })).toEqual([]);
  expect(renewed).toEqual(['page']);
});

it("an outbox keeps a purge that's still unconfirmed after a retry with a new grant", async () => {
  const east = await startRegion('east', [0]);
  const west = await startRegion('west', [Infinity]);
  const open = outboxes();
  const options = { waitTimeout: 300, renew: async () => grantWith(9) };
  await open([east.region, west.region]).purge(expiredGrant(5), '/page', { waitTimeout: 300 });
  await open([east.region, west.region]).retry(options);
  for (let i = 0; i < 2; i++) {
    const unconfirmed = await open([west.region]).retry(options);
    expect(unconfirmed).toMatchObject([{ region: 'west', error: { code: 'unavailable' } }]);
  }
});

it("rejects a purge whose `floor` option is higher than its grant's token", async () => {
  const { agent } = await startRegion('east', []);
  const purge = agent.purge({ lock: 'page', token: 7 }, '/page', { floor: 8 });
  await expect(purge).rejects.toMatchObject({ code: 'invalid-argument' });
  expect(await agent.floor('/page')).toBe(0);
});

it('rejects an invalid grant or path without contacting any agent', async () => {
  const invalid = { code: 'invalid-argument' };
  await expect(purgeRegions('é', '/page', [])).rejects.toMatchObject(invalid);
  await expect(purgeRegions(GRANT, '/a/../page', [])).rejects.toMatchObject(invalid);
});
