/** Tests what `connect` opens, and what it does when the backend doesn't respond. */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, it } from 'vitest';
import { eventually } from '#support/waiting.ts';
import { ManualClock } from '../base/clock.ts';
import { connect } from './client.ts';

it.each(['etcd', 'postgres'])(
  '%s: no connection keeps the process alive after connect times out',
  async (scheme) => {
    const sockets = new Set<Socket>();
    const silent = createServer((socket) => {
      sockets.add(socket.resume().on('error', () => {}));
    }).listen(0, '127.0.0.1');
    await once(silent, 'listening');
    const { port } = silent.address() as AddressInfo;
    const clock = new ManualClock();
    const options = { waitTimeout: 1_000, clock };
    const connecting = connect(`${scheme}://u@127.0.0.1:${port}/`, options).catch(String);
    await eventually(() => sockets.size > 0, 'a connection');
    clock.advance(1_000);
    expect(await connecting).toContain('No response from the lock backend in 1000 ms');
    await eventually(() => [...sockets].every((socket) => socket.destroyed), 'the end of it');
    silent.close();
  },
);

it.each(['etcd', 'postgres'])(
  "%s: a refused connection is logged immediately, and becomes the error's `cause`",
  async (scheme) => {
    const server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const { port } = server.address() as AddressInfo;
    await new Promise((resolve) => server.close(resolve));
    const clock = new ManualClock();
    const messages: string[] = [];
    const log = (_level: string, message: string): number => messages.push(message);
    const url = `${scheme}://u:secret@127.0.0.1:${port}/`;
    const connecting = connect(url, { waitTimeout: '10m', clock, log }).catch((error) => error);
    await eventually(() => messages.length > 0, 'the first message');
    const place = `Can't connect to ${scheme}://127.0.0.1:${port}/`;
    expect(messages[0]).toMatch(new RegExp(`^${place}, retrying: .*ECONNREFUSED`));
    clock.advance(600_000);
    const { message, cause } = await connecting;
    expect(message).toContain(place);
    expect(cause.message).toContain('ECONNREFUSED');
  },
);

it('a path and its URL name the same store', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast my dir '));
  const url = pathToFileURL(path);
  try {
    await using holder = await connect(path);
    await holder.acquire('a');
    for (const target of [url, url.href]) {
      await using other = await connect(target);
      expect(await other.tryAcquire('a')).toBeUndefined();
    }
  } finally {
    rmSync(path, { recursive: true, force: true });
  }
});

it('suggests the etcd scheme for the URL of a Unix socket', async () => {
  await expect(connect('unix:/run/locks.sock')).rejects.toThrow('use etcd+unix:/run/locks.sock');
});

it('rejects durations that were probably meant as seconds', async () => {
  const text = "600 means 600 ms, which may not be what you intended. Use '600s'";
  await expect(connect('memory:', { ttl: 600 })).rejects.toThrow(text);
  await using locks = await connect('memory:', { ttl: '600ms' });
  await expect(locks.acquire('a', { ttl: 600 })).rejects.toThrow(text);
  await expect(locks.acquire('a', { lockDelay: 600 })).rejects.toThrow(text);
  await expect(locks.ownedLocks.acquire('a', { owner: 'me', ttl: 600 })).rejects.toThrow(text);
  expect(() => locks.schedule('a', '0 0 1 1 *', () => {}, { timeout: 600 })).toThrow(text);
  const hour = 3600 as unknown as string;
  await expect(locks.cooldown('b', hour)).rejects.toThrow("Use '3600s'");
});

it("asks for a unit when a duration doesn't have one", async () => {
  await using locks = await connect('memory:');
  await expect(locks.acquire('a', { waitTimeout: '5' })).rejects.toThrow('with a unit');
});

it('accepts a duration in days', async () => {
  await using locks = await connect('memory:');
  await locks.cooldown('a', '2d');
  expect((await locks.inspect('a')).holder!.ttlLeftMs! / 3_600_000).toBeCloseTo(48);
});

it('using a grant after its release fails with a hint about a missing `await`', async () => {
  await using locks = await connect('memory:');
  const grant = await locks.acquire('a');
  await grant.release();
  expect(grant.ensureHeld).toThrow('Await everything that uses it');
});

it.each([
  ['election', ['e']],
  ['readWriteLock', ['r']],
  ['semaphore', ['s', 2]],
  ['barrier', ['b']],
  ['group', ['g']],
] as const)('%s rejects options that it would ignore', async (primitive, given) => {
  await using locks = await connect('memory:');
  const make = (...extra: unknown[]): unknown =>
    Reflect.apply(locks[primitive], locks, [...given, ...extra]);
  expect(make(undefined)).toBeDefined();
  expect(() => make({ waitTimeout: '3s' })).toThrow(
    primitive === 'barrier' ? "doesn't take options" : 'Unknown option',
  );
});

it("a leadership's methods and a schedule's `stop` still work when they're destructured", async () => {
  await using locks = await connect('memory:');
  const { proclaim, resign } = await locks.election('e').campaign();
  await proclaim('new');
  expect((await locks.election('e').leader())?.value).toBe('new');
  await resign();
  const { stop } = locks.schedule('s', '0 0 1 1 *', () => {});
  await stop();
});

it("without `waitTimeout`, connect doesn't retry an unreachable backend", async () => {
  await expect(connect('postgres://127.0.0.1:1/a')).rejects.toMatchObject({ code: 'unavailable' });
});

it('close only closes the backend if connect opened it', async () => {
  const owner = await connect('memory:');
  const guest = await connect(owner.backend);
  await guest.close();
  await expect(owner.backend.status()).resolves.toBeDefined();
  await owner.close();
  await expect(owner.backend.status()).rejects.toMatchObject({ code: 'closed' });
});

it("a call that's interrupted by `close` rejects only after `close` has resolved", async () => {
  const locks = await connect('memory:');
  await locks.barrier('a').hold();
  const order: string[] = [];
  const waiting = locks
    .barrier('a')
    .wait()
    .catch(() => order.push('failed'));
  await locks.close();
  order.push('closed');
  await waiting;
  expect(order).toEqual(['closed', 'failed']);
});
