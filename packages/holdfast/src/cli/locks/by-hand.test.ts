/** Checks the output and exit codes of the commands that show, take, and break locks manually. */
import { hostname } from 'node:os';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { failed, openTestStore, printed, type TestStore } from '#support/commands.ts';
import { eventually } from '#support/waiting.ts';
import type { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { acquire, ensureNotOwnLock } from './acquire.ts';
import { command as breakLock } from './break.ts';
import { command as cooldown } from './cooldown.ts';
import { readLocksNamed, table } from './list-locks.ts';
import { command as ls } from './ls.ts';
import { command as release } from './release.ts';
import { command as renew } from './renew.ts';
import { command as run } from './run.ts';
import { command as take } from './take.ts';
import { command as token } from './token.ts';
import { command as who } from './who.ts';

let store: TestStore;
beforeEach(async () => {
  store = await openTestStore();
  // `holdfast run` would treat an appended `--url` as part of its command and fall back to the
  // user's directory, so we pass the URL in the environment.
  vi.stubEnv('HOLDFAST_URL', store.url);
});
afterEach(() => void vi.unstubAllEnvs());

const shown = (holder: string): string => `${holder} (${hostname()} ${process.pid})`;
const cells = (out: string): string[][] =>
  out
    .trimEnd()
    .split('\n')
    .map((line) => line.split(/ {2,}/));
const TIME = expect.stringMatching(/^20\d\d-.*Z$/);

async function json(command: Command, ...args: string[]): Promise<unknown> {
  return JSON.parse((await store.run(command, ...args, '--json')).out);
}

async function taken(...args: string[]): Promise<string> {
  const { code, out } = await store.run(take, ...args);
  expect(code).toBe(0);
  return out.trimEnd();
}

test('ls and who show the holder and the waiters of a lock', async () => {
  const [ann, bob] = [await store.connectAs('ann'), await store.connectAs('bob')];
  const held = String((await ann.acquire('deploy')).token);
  bob.acquire('deploy').catch(() => {});
  const isWaiting = async (): Promise<boolean> =>
    (await readLocksNamed(ann, 'deploy'))[0]?.waiters.length === 1;
  await eventually(isWaiting, 'the waiter', 50_000);
  expect(cells((await store.run(ls)).out)).toEqual([
    ['NAME', 'KIND', 'TOKEN', 'HOLDER', 'WAITING'],
    ['deploy', 'lock', held, shown('ann'), '1'],
  ]);
  expect(cells((await store.run(who, 'deploy')).out)).toEqual([
    ['', 'TOKEN', 'SINCE', 'HOLDER'],
    ['holds', held, TIME, shown('ann')],
    ['waits', expect.any(String), TIME, shown('bob')],
  ]);
  const holders = [{ holder: shown('ann'), token: Number(held), sinceMs: expect.any(Number) }];
  const waiters = [expect.objectContaining({ holder: shown('bob') })];
  expect(await json(who, 'deploy')).toEqual([{ name: 'deploy', kind: 'lock', holders, waiters }]);
  expect(await store.run(token, 'deploy')).toEqual(printed(`${held}\n`));
});

test('who shows the value of a leader', async () => {
  const ann = await store.connectAs('ann');
  await ann.election('chief').campaign({ value: '10.0.0.1' });
  const { code, out } = await store.run(who, 'chief');
  expect([code, ...cells(out).map((row) => row.at(-1))]).toEqual([0, 'VALUE', '10.0.0.1']);
  const holders = [{ value: '10.0.0.1' }];
  expect(await json(who, 'chief')).toMatchObject([{ kind: 'election', holders }]);
});

test('ls filters by prefix and sorts by name, while who needs the full name', async () => {
  const ann = await store.connectAs('ann');
  for (const name of ['orders/2', 'other', 'orders/1']) await ann.acquire(name);
  await ann.group('workers').join();
  expect(await json(ls, 'work')).toMatchObject([{ name: 'workers', kind: 'group' }]);
  expect(await json(ls, 'orders/')).toMatchObject([{ name: 'orders/1' }, { name: 'orders/2' }]);
  expect(await store.run(ls, 'nothing')).toEqual({
    ...printed(),
    said: `holdfast: No matching locks are held in ${store.url}.\n`,
  });
  expect(await store.run(who, 'orders')).toEqual(failed(EXIT.free, '"orders" is free'));
});

test('the columns of a table are aligned, and lines have no spaces at the end', () => {
  const rows = [
    ['a', 'bbb', ''],
    ['ccc', 'd', 'e'],
  ];
  expect(table(rows)).toEqual(['a    bbb', 'ccc  d    e']);
});

test('a free lock has its own exit code, and an empty array as JSON', async () => {
  for (const [command, ...args] of [[who], [token], [breakLock, '--reason', 'x']] as const) {
    expect(await store.run(command, 'a', ...args)).toEqual(failed(EXIT.free, '"a" '));
    const answer = await store.run(command, 'a', ...args, '--json');
    expect(answer).toMatchObject({ code: EXIT.free, out: '[]\n' });
  }
});

test('break with a token only revokes the holder that has that token', async () => {
  const build = (await store.connectAs('ann')).semaphore('build', 2);
  const [first, second] = [`${(await build.acquire()).token}`, `${(await build.acquire()).token}`];
  expect(await store.run(token, 'build')).toEqual(printed(`${first}\n${second}\n`));
  const args = ['build', '--reason', 'host lost', '--token'];
  const missing = failed(EXIT.free, 'no holder with token 999');
  expect(await store.run(breakLock, ...args, '999')).toEqual(missing);
  expect(await json(breakLock, ...args, second)).toMatchObject([{ token: Number(second) }]);
  expect(await store.run(token, 'build')).toEqual(printed(`${first}\n`));
  expect(await store.run(breakLock, 'build', '--reason', 'all')).toEqual(printed());
  expect((await store.run(token, 'build')).code).toBe(EXIT.free);
});

test('a manually taken lock can be renewed, and can only be released once', async () => {
  const grant = await taken('deploy', '--ttl', '5m');
  expect((await store.run(who, 'deploy')).out).toContain(`@${hostname()}`);
  const held = Number((await store.run(token, 'deploy')).out);
  expect(await json(token, grant)).toEqual([held]);
  const owner = JSON.parse(grant).holder;
  expect(await json(renew, grant, '--ttl=5m')).toEqual({ lock: 'deploy', owner, token: held });
  expect(await store.run(renew, grant, '--ttl=5m')).toEqual(printed());
  expect(await json(release, grant)).toEqual({ lock: 'deploy', owner });
  expect((await store.run(who, 'deploy')).code).toBe(EXIT.free);
  expect((await store.run(release, grant)).code).toBe(EXIT.lost);
  expect((await store.run(renew, grant, '--ttl=5m')).code).toBe(EXIT.lost);
});

test('take holds a lock for ten minutes by default', async () => {
  await taken('deploy');
  const { holder } = await (await store.connectAs('ann')).inspect('deploy');
  expect(Math.round(holder!.ttlLeftMs! / 60_000)).toBe(10);
  const refused = failed(EXIT.notAcquired, `@${hostname()}`);
  expect(await store.run(take, 'deploy', '--try')).toEqual(refused);
});

test.each([
  [{ shared: true }, { shared: true }, true],
  [{ shared: true }, { exclusive: true }, false],
  [{ exclusive: true }, { shared: true }, false],
  [{ permits: 2 }, { permits: 2 }, true],
  [{ permits: 1 }, { permits: 1 }, false],
  [{}, { shared: true }, false],
  [{ shared: true }, { permits: 2 }, false],
  [{ permits: 2 }, {}, false],
])('while the lock is held with %j, %j acquires it: %s', async (first, second, isAcquired) => {
  const { signal } = new AbortController();
  await acquire(await store.connectAs('ann'), 'a', first, signal);
  const grant = await acquire(await store.connectAs('bob'), 'a', { ...second, try: true }, signal);
  expect(grant !== undefined).toBe(isAcquired);
});

test("a nested command is only rejected if it would wait for the lock that it's running under", async () => {
  const ann = await store.connectAs('ann');
  const grant = await ann.readWriteLock('a').acquire('read');
  vi.stubEnv('HOLDFAST_GRANT', String(grant));
  for (const values of [{ exclusive: true }, { permits: 1 }, { permits: 2 }]) {
    await expect(ensureNotOwnLock(ann, 'a', values)).rejects.toMatchObject({ code: 'deadlock' });
  }
  for (const values of [{ shared: true }, { try: true }]) {
    await expect(ensureNotOwnLock(ann, 'a', values)).resolves.toBeUndefined();
  }
  await ann.acquire('b');
  await expect(ensureNotOwnLock(ann, 'b')).resolves.toBeUndefined();
  await grant.release();
  await (await store.connectAs('bob')).readWriteLock('a').acquire('write');
  await expect(ensureNotOwnLock(ann, 'a', { exclusive: true })).resolves.toBeUndefined();
});

test.each([
  [
    "'0x10' is invalid. Expected a whole number of at least 1",
    run,
    ['a', '--permits=0x10', '--', 'true'],
  ],
  ['Use only one of', run, ['a', '--shared', '--exclusive', '--', 'true']],
  ['Use only one of', run, ['a', '--shared', '--permits=2', '--', 'true']],
  ['Use only one of', take, ['a', '--try', '--wait-timeout=1s']],
  ['Add --owner', release, ['a']],
  ['leave out --owner', release, ['{"lock":"a","token":1,"holder":"ann"}', '--owner=bob']],
  ["isn't from holdfast lock take", release, ['{"lock":"a","token":1}']],
  ["Required option '--ttl <duration>'", renew, ['a', '--owner=ann']],
  ['Too many arguments', take, ['a', 'b']],
  ['The lock is empty', who, ['']],
  ['Too many arguments', ls, ['a', 'b']],
  ["Required option '--reason <text>' not specified", breakLock, ['a']],
  ['Too many arguments', cooldown, ['a', '1h', 'b']],
  ['The lock is empty', cooldown, ['', '1h']],
])('invalid arguments fail with the message "%s" (%#)', async (text, command, args) => {
  expect(await store.run(command, ...args)).toEqual(failed(EXIT.usage, text));
});
