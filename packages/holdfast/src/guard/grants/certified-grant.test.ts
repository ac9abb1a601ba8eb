/** Tests the file guard with witnesses, and the guards that don't support witnesses. */
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { expect, onTestFinished, test } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { turn } from '#support/waiting.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import { ManualClock } from '../../base/clock.ts';
import { connect } from '../../client/client.ts';
import { createHoldfast } from '../../database/postgres/index.ts';
import { guardCache } from '../cache/index.ts';
import { type FileGuardOptions, type Files, guardFiles } from '../file/index.ts';
import { guardProxy } from '../http/index.ts';
import { guardObjects } from '../object/index.ts';
import { guardRedis } from '../redis/index.ts';
import { guardStream } from '../stream/index.ts';

const write = (files: Files) => files.write('a.txt', 'new');

async function start() {
  const clock = new ManualClock();
  const directory = freshDirectory('certified');
  const group = await startLocalGroup({ clock });
  const locks = await connect('memory:', { clock, ttl: '10s', log() {} });
  onTestFinished(async () => {
    await locks.close();
    await group[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true, force: true });
  });
  const witnesses = group.open('alice');
  const open = async (options: Partial<FileGuardOptions> = {}) => {
    const guard = await guardFiles(directory, {
      locks,
      lock: '{name}',
      witnesses,
      clock,
      ...options,
    });
    onTestFinished(() => guard.close());
    return guard;
  };
  const read = () => readFileSync(join(directory, 'a.txt'), 'utf8');
  return { clock, directory, group, locks, witnesses, open, read, guard: await open() };
}

test("withLock keeps its grant certified until the witnesses can't be reached", async () => {
  const { guard, clock, group, read } = await start();
  const passLease = async () => {
    for (let i = 0; i < 120; i++) {
      clock.advance(100);
      await turn();
    }
  };
  const working = guard.withLock('a', async (files) => {
    await passLease();
    await write(files);
    group.network = async () => new Response('', { status: 503 });
    await passLease();
    await expect(files.write('a.txt', 'late')).rejects.toMatchObject({ code: 'lock-lost' });
    await passLease();
  });
  await working;
  expect(read()).toBe('new');
  await expect(guard.withLock(['a', 'b'], write)).rejects.toMatchObject({ code: 'unsupported' });
});

test('only accepts the exact grant that was certified', async () => {
  const { guard, locks, witnesses, open, group } = await start();
  const refuse = (shown: unknown, code = 'invalid-proof') =>
    expect(guard.withFence(shown as string, write)).rejects.toMatchObject({ code });
  await locks.withLock('a', (plain) => refuse(plain));
  const grant = await locks.acquire('a', { witnesses });
  const other = await locks.acquire('b', { witnesses });
  const { certificate } = grant.certification!;
  const data = grant.toJSON();
  for (const shown of [
    `${grant}`,
    data,
    { ...data, certificate },
    { ...data, certifiedBy: witnesses.backendId },
  ])
    await refuse(shown);
  for (const shown of [certificate, grant.token]) await refuse(shown, 'invalid-token');
  const sign = (bytes: Uint8Array) => other.certification!.sign(bytes);
  await refuse({ ...data, ensureHeld() {}, certification: { certificate, sign } });
  await refuse({ ...data, ensureHeld() {}, certification: other.certification }, 'wrong-lock');
  const revoking = await open({
    witnesses: group.open(undefined, group.policy.replace(/holder alice.*/, '')),
  });
  await expect(revoking.withFence(grant, write)).rejects.toMatchObject({
    code: 'permission-denied',
  });
  await guard.withFence(grant, write);
});

test('a commit writes nothing if its certificate expires halfway through', async () => {
  const { open, read } = await start();
  const clock = new ManualClock();
  const guard = await open({ clock, onStep: () => clock.advance(11_000) });
  await expect(guard.withLock('a', write)).rejects.toThrow('expired');
  expect(read).toThrow('ENOENT');
});

test('once a directory has seen a certified grant, it rejects guards without witnesses', async () => {
  const { guard, open } = await start();
  const plain = await open({ witnesses: undefined });
  await plain.withLock('a', async (files) => {
    await write(files);
    await guard.withLock('b', () => {});
    await expect(write(files)).rejects.toThrow('certified by witnesses-all');
  });
  await guard.withLock('a', write);
});

test("guards that don't support witnesses reject the `witnesses` option", async () => {
  const { witnesses } = await start();
  const options = { witnesses, lock: 'a' } as never;
  const url = 'http://127.0.0.1:1';
  const client = {} as never;
  for (const open of [
    () => guardProxy(url, options),
    () => guardCache(url, options),
    () => guardStream(new PassThrough(), options),
    () => guardRedis(client, options),
    () => guardObjects(client, options),
    () => createHoldfast(client, options),
  ]) {
    await expect(open(), `${open}`).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('guardHttp'),
    });
  }
});
