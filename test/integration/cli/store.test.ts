/** Checks the options and the output of the commands that save, restore, copy and adopt stores. */
import { mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import { openFileKv } from '../../../packages/etcd/src/kv/file/kv.ts';
import { utf8 } from '../../../packages/holdfast/src/base/bytes.ts';
import { EXIT } from '../../../packages/holdfast/src/cli/exit-codes.ts';
import { command as adopt } from '../../../packages/holdfast/src/cli/store/adopt.ts';
import { command as backup } from '../../../packages/holdfast/src/cli/store/backup.ts';
import { command as copy } from '../../../packages/holdfast/src/cli/store/copy.ts';
import { command as restore } from '../../../packages/holdfast/src/cli/store/restore.ts';
import { command as verify } from '../../../packages/holdfast/src/cli/store/verify.ts';
import { revisionByClock } from '../../../packages/holdfast/src/model/new-epoch.ts';
import { failed, printed, runCommand, serveMemory } from '../../support/commands.ts';

const AHEAD = 2 ** 47;
const NAME = '5f0c93b1a4e7d260';

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-store-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

async function put(kv: Kv, key: string): Promise<void> {
  await kv.txn({ success: [{ type: 'put', key: utf8(key), value: utf8('v') }] });
}

test('a backup of a directory is restored above the token of --above', async () => {
  const home = temporaryDirectory();
  const [store, file, target] = [join(home, 'store'), join(home, 'backup'), join(home, 'new')];
  const kv = await openFileKv(store);
  await put(kv, 'a');
  await kv.close();
  const saved = await runCommand(backup, [file, '--from', store, '--json']);
  expect(JSON.parse(saved.out)).toEqual({ file, bytes: statSync(file).size });
  const restored = await runCommand(restore, [file, target, '--above', String(AHEAD), '--json']);
  const any = expect.any(Number);
  expect(JSON.parse(restored.out)).toEqual({ records: any, revision: any });
  const verified = await runCommand(verify, [target, '--json']);
  expect(JSON.parse(verified.out).revision).toBeGreaterThan(AHEAD);
});

test('copy writes into a store with keys only with --into-non-empty', async () => {
  const [from, to] = [await serveMemory(), await serveMemory()];
  await put(from.kv, 'a');
  await put(to.kv, 'b');
  const count = async (): Promise<number> => (await to.kv.range({ key: utf8('a') })).count;
  expect((await runCommand(copy, [from.url, to.url])).code).not.toBe(0);
  expect(await count()).toBe(0);
  const copied = await runCommand(copy, [from.url, to.url, '--into-non-empty', '--json']);
  expect(copied).toEqual(printed('{"keys":1,"leases":0}\n'));
  expect(await count()).toBe(1);
});

test('adopt raises the tokens to the clock, or to --above', async () => {
  const [first, second] = [await serveMemory(), await serveMemory()];
  const byClock = revisionByClock(Date.now());
  const { out } = await runCommand(adopt, [first.url, NAME]);
  expect(out).toContain(`now has the backend ID ${NAME}`);
  expect((await first.kv.status()).header.revision).toBeGreaterThan(byClock);
  const adopted = await runCommand(adopt, [second.url, NAME, `--above=${AHEAD}`, '--json']);
  expect(adopted).toEqual(printed(`{"backendId":"${NAME}","above":${AHEAD}}\n`));
});

test('verify of a file names the command for proofs', async () => {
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
])('wrong arguments get the message "%s" (%#)', async (text, command, args) => {
  expect(await runCommand(command, args)).toEqual(failed(EXIT.usage, text));
});
