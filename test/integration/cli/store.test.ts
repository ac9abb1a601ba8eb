/** Checks the options and the output of the commands that save, restore, copy and adopt stores. */
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { failed, printed, runCommand } from '#support/commands.ts';
import { member, put, temporaryDirectory, versions } from '#support/directory.ts';
import { DirectoryBackend } from '../../../packages/holdfast/src/backend/directory/backend.ts';
import { EXIT } from '../../../packages/holdfast/src/cli/exit-codes.ts';
import { command as adopt } from '../../../packages/holdfast/src/cli/store/adopt.ts';
import { command as backup } from '../../../packages/holdfast/src/cli/store/backup.ts';
import { command as copy } from '../../../packages/holdfast/src/cli/store/copy.ts';
import { command as restore } from '../../../packages/holdfast/src/cli/store/restore.ts';
import { command as verify } from '../../../packages/holdfast/src/cli/store/verify.ts';

const AHEAD = 2 ** 47;
const NAME = '5f0c93b1a4e7d260';

test("a live directory's backup can be restored with tokens above --above", async () => {
  const home = temporaryDirectory();
  const [store, file, target] = [join(home, 'store'), join(home, 'backup'), join(home, 'new')];
  const backend = await member(store);
  await put(backend, 'a');
  const saved = await runCommand(backup, [file, '--from', store, '--json']);
  expect(JSON.parse(saved.out)).toEqual({ file, bytes: statSync(file).size });
  const restored = await runCommand(restore, [file, target, '--above', String(AHEAD), '--json']);
  const any = expect.any(Number);
  expect(JSON.parse(restored.out)).toEqual({ records: any, lastToken: any });
  const verified = await runCommand(verify, [target, '--json']);
  expect(JSON.parse(verified.out).lastToken).toBeGreaterThan(AHEAD);
  expect(await versions(await member(target))).toEqual(await versions(backend));
});

test("a backup that can't be read back doesn't replace the previous one", async () => {
  const [store, file] = [temporaryDirectory(), join(temporaryDirectory(), 'backup')];
  await member(store);
  await runCommand(backup, [file, '--from', store]);
  const previous = readFileSync(file);
  using _ = vi.spyOn(DirectoryBackend.prototype, 'backup').mockImplementation(async function* () {
    yield previous.subarray(0, 40);
  });
  const output = await runCommand(backup, [file, '--from', store]);
  expect(output).toEqual(failed(EXIT.unavailable, 'incomplete'));
  expect(readFileSync(file)).toEqual(previous);
});

test('a backup of etcd is rejected with the command to use instead', async () => {
  const args = [join(temporaryDirectory(), 'backup'), '--from', 'etcd://127.0.0.1:1'];
  expect(await runCommand(backup, args)).toEqual(failed(EXIT.usage, 'etcdctl snapshot save'));
});

test('copy only writes into a non-empty store with --into-non-empty', async () => {
  const paths = [temporaryDirectory(), temporaryDirectory()] as const;
  const [from, to] = [await member(paths[0]), await member(paths[1])];
  await put(from, 'a');
  await put(to, 'b');
  expect(await runCommand(copy, paths)).toEqual(failed(EXIT.usage, '--into-non-empty'));
  expect([...(await versions(to)).keys()]).toEqual(['b']);
  const copied = await runCommand(copy, [...paths, '--into-non-empty', '--json']);
  expect(copied).toEqual(printed('{"records":1,"holders":0}\n'));
  expect([...(await versions(to)).keys()]).toEqual(['a', 'b']);
});

test('verifying a file suggests `holdfast witness verify` instead', async () => {
  const proof = join(temporaryDirectory(), 'proof');
  writeFileSync(proof, '');
  expect(await runCommand(verify, [proof])).toEqual(failed(EXIT.usage, 'holdfast witness verify'));
});

test.each([
  ["'1.5' is invalid. Expected a whole number", adopt, ['./no-store', NAME, '--above=1.5']],
  ["Missing required argument 'backend-id'", adopt, ['./no-store']],
  ['is not a valid backend ID', adopt, ['./no-store', 'two words']],
  ['is not a valid backend ID', adopt, ['./no-store', 'x'.repeat(65)]],
  ['Too many arguments', adopt, ['./no-store', NAME, 'more']],
  ["Missing required argument 'to'", copy, ['./no-store']],
  ['Too many arguments', copy, ['./no-store', './no-other', 'more']],
  ["Missing required argument 'directory'", restore, ['./no-file']],
])('invalid arguments fail with the message "%s" (%#)', async (text, command, args) => {
  expect(await runCommand(command, args)).toEqual(failed(EXIT.usage, text));
});
