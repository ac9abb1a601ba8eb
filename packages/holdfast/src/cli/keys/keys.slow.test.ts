/** Runs the `kv` commands, both as child processes and in-process. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { failed, openTestStore, printed, runCommand } from '#support/commands.ts';
import { eventually } from '#support/waiting.ts';
import { connect, type LockClient } from '../../client/client.ts';
import { EXIT } from '../exit-codes.ts';
import { command as del } from './del.ts';
import { command as get } from './get.ts';
import { command as put } from './put.ts';
import { command as watch } from './watch.ts';

interface Ran {
  readonly code: number | null;
  readonly out: Buffer;
  readonly said: string;
}

let directory = '';
/** This client owns the store, so that the commands don't each have to open it. */
let owner: LockClient;

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-keys-'));
  owner = await connect(directory);
});

afterAll(async () => {
  await owner.close();
  rmSync(directory, { recursive: true, force: true });
});

async function holdfast(args: readonly string[], input: string | Buffer = ''): Promise<Ran> {
  const env = { ...process.env, HOLDFAST_URL: directory };
  const child = spawn(process.execPath, [MAIN, ...args], { env });
  child.stdin.end(input);
  const exit = new Promise<number | null>((resolve) => child.once('close', resolve));
  const [out, said] = await Promise.all([buffer(child.stdout), text(child.stderr)]);
  return { code: await exit, out, said };
}

const said = async (...args: string[]): Promise<string> => String((await holdfast(args)).out);

test.skipIf(!existsSync('/dev/full')).each([
  ['store', 'advance', []],
  ['lock', 'take', ['full']],
])(
  '%s %s fails without leaving a lock behind if its output cannot be written',
  async (group, command, args) => {
    const full = openSync('/dev/full', 'w');
    const child = spawn(process.execPath, [MAIN, group, command, ...args, '--url', directory], {
      stdio: ['ignore', full, 'pipe'],
    });
    closeSync(full);
    const [[code], message] = await Promise.all([once(child, 'close'), text(child.stderr!)]);
    expect([code, message]).toEqual([69, expect.stringContaining("Couldn't write the output")]);
    expect((await owner.inspect('full')).holder).toBeUndefined();
  },
);

test('rejects an in-memory store, because no other process could use it', async () => {
  expect(await holdfast(['kv', 'put', 'a', 'b', '--url', 'memory:'])).toMatchObject({ code: 64 });
});

test('get prints a value exactly as it was written, even if it came from standard input', async () => {
  expect(await holdfast(['kv', 'put', 'config/theme', 'dark'])).toMatchObject({
    code: 0,
    said: '',
  });
  expect(await said('kv', 'get', 'config/theme')).toBe('dark');
  await holdfast(['kv', 'put', 'config/key'], 'two\nlines\n');
  expect(await said('kv', 'get', 'config/key')).toBe('two\nlines\n');
  await holdfast(['kv', 'put', 'config/empty', '']);
  const lines = (await said('kv', 'get', 'config/', '--prefix', '--json')).trimEnd().split('\n');
  expect(lines.map((line) => JSON.parse(line))).toEqual([
    { key: 'config/empty', value: '', version: expect.any(Number) },
    { key: 'config/key', value: 'two\nlines\n', version: expect.any(Number) },
    { key: 'config/theme', value: 'dark', version: expect.any(Number) },
  ]);
});

test('a missing key has its own exit code', async () => {
  const missing = { code: 1, said: expect.stringContaining(`Key "nothing" doesn't exist`) };
  expect(await holdfast(['kv', 'get', 'nothing'])).toMatchObject(missing);
  expect(await holdfast(['kv', 'del', 'nothing'])).toMatchObject({ code: 1 });
  expect(await holdfast(['kv', 'get', ''])).toMatchObject({ code: 64 });
});

test('deleting a prefix removes all its keys together, and watch prints each change', async () => {
  const env = { ...process.env, HOLDFAST_URL: directory };
  const watcher = spawn(process.execPath, [MAIN, 'kv', 'watch', 'w/', '--prefix'], {
    env,
  });
  let changes = '';
  watcher.stdout.on('data', (part) => (changes += part));
  try {
    for (const name of ['w/a', 'w/b']) await holdfast(['kv', 'put', name, '1']);
    await eventually(() => changes.includes('w/b'), 'both puts', 50_000);
    const { out } = await holdfast(['kv', 'del', 'w/', '--prefix', '--json']);
    expect(JSON.parse(String(out))).toEqual({ deleted: 2 });
    const expected = 'put\tw/a\t1\nput\tw/b\t1\ndelete\tw/a\ndelete\tw/b\n';
    await eventually(() => changes === expected, 'all changes', 50_000);
  } finally {
    watcher.kill('SIGINT');
  }
  expect(await new Promise((resolve) => watcher.once('close', resolve))).toBe(0);
});

test('advance makes new tokens higher than the given token', async () => {
  expect(await said('store', 'advance', '--above', '90000000000000', '--json')).toBe(
    '{"above":90000000000000}\n',
  );
  expect(await holdfast(['store', 'advance', '--above', String(2 ** 48)])).toMatchObject({
    code: 64,
  });
});

test("a cooldown can't be started again until it's broken", async () => {
  const cooldown = ['lock', 'cooldown', 'reminders/42', '1h'];
  expect(await holdfast(cooldown)).toMatchObject({ code: 0, said: '' });
  const refused = {
    code: EXIT.notAcquired,
    said: expect.stringContaining('is still cooling down'),
  };
  expect(await holdfast(cooldown)).toMatchObject(refused);
  expect(await said(...cooldown, '--json')).toBe('{"first":false}\n');
  await holdfast(['lock', 'break', 'reminders/42', '--reason', 'send it again']);
  expect(await said(...cooldown, '--json')).toBe('{"first":true}\n');
  expect(await holdfast(['lock', 'cooldown', 'reminders/42'])).toMatchObject({ code: EXIT.usage });
});

test('put reports the new version, and del reports the number of deleted keys', async () => {
  const { run } = await openTestStore();
  for (const key of ['a', 'ab']) await run(put, key, '1');
  const { out } = await run(put, 'ac', '2', '--json');
  expect(JSON.parse(out)).toEqual({
    version: JSON.parse((await run(get, 'ac', '--json')).out).version,
  });
  expect(await run(del, 'a')).toEqual({ code: 0, out: '', said: 'holdfast: Deleted 1 key.\n' });
  expect(await run(get, 'a', '--prefix')).toEqual(printed('ab\t1\nac\t2\n'));
  expect((await run(del, 'a', '--prefix')).said).toBe('holdfast: Deleted 2 keys.\n');
});

test('get prints each key once, even if there are more than a thousand', async () => {
  const { run, connectAs } = await openTestStore();
  const names = Array.from({ length: 1_001 }, (_, i) => `k/${1_000 + i}`);
  const locks = await connectAs('ann');
  for (let i = 0; i < names.length; i += 100) {
    await locks.transact((transaction) => {
      for (const name of names.slice(i, i + 100)) transaction.put(name, 'v');
    });
  }
  const lines = names.map((name) => `${name}\tv\n`);
  expect(await run(get, 'k/', '--prefix')).toEqual(printed(lines.join('')));
  expect(await run(del, 'k/', '--prefix', '--json')).toEqual(printed('{"deleted":1001}\n'));
});

test('put keeps a byte order mark, and rejects binary data', async () => {
  await holdfast(['kv', 'put', 'marked'], '\ufeffx');
  expect(await said('kv', 'get', 'marked')).toBe('\ufeffx');
  expect(await holdfast(['kv', 'put', 'binary'], Buffer.of(0xff))).toMatchObject({
    code: EXIT.usage,
    said: expect.stringContaining('base64'),
  });
});

test('watch --json prints a deletion without a value', async () => {
  const { run, connectAs } = await openTestStore();
  const { version } = JSON.parse((await run(put, 'a', '1', '--json')).out);
  await run(put, 'ab', 'another key');
  const watching = run(watch, 'a', '--json');
  await eventually(() => vi.mocked(console.log).mock.calls.length === 1, 'the value', 50_000);
  await (await connectAs('ann')).transact((at) => at.delete('a'));
  await eventually(() => vi.mocked(console.log).mock.calls.length === 2, 'both changes', 50_000);
  process.listeners('SIGTERM').at(-1)!('SIGTERM');
  const { code, out } = await watching;
  expect([
    code,
    ...out
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line)),
  ]).toEqual([0, { type: 'put', key: 'a', value: '1', version }, { type: 'delete', key: 'a' }]);
});

test.each([
  ['Too many arguments', put, ['a', 'two', 'words']],
  ["Missing required argument 'key'", put, []],
  ['Too many arguments', del, ['a', 'b']],
  ['The key is empty', del, ['', '--prefix']],
])('invalid arguments fail with the message "%s" (%#)', async (text, command, args) => {
  expect(await runCommand(command, [...args, '--url', directory])).toEqual(
    failed(EXIT.usage, text),
  );
});
