import { join } from 'node:path';
import { expect, test } from 'vitest';
import { openFileKv } from '../../../packages/etcd/src/kv/file/kv.ts';
import { command as backup } from '../../../packages/holdfast/src/cli/store/backup.ts';
import { command as restore } from '../../../packages/holdfast/src/cli/store/restore.ts';
import { command as verify } from '../../../packages/holdfast/src/cli/store/verify.ts';
import { failed, runCommand } from '../../support/commands.ts';
import { member, put, temporaryDirectory, versions } from '../../support/directory.ts';

test('a shared directory is saved while it is in use, restored and verified', async () => {
  const [path, target, file] = [
    temporaryDirectory(),
    temporaryDirectory(),
    join(temporaryDirectory(), 'backup'),
  ];
  const backend = await member(path);
  await put(backend, 'a');
  await runCommand(backup, [file, '--from', path]);
  await runCommand(restore, [file, target, '--above', String(2 ** 47)]);
  const found = JSON.parse((await runCommand(verify, [target, '--json'])).out);
  expect(found.format).toBe('locks');
  expect(found.revision).toBeGreaterThan(2 ** 47);
  expect(await versions(await member(target))).toEqual(await versions(backend));
});

test('a backup of the directory of a running server asks for its URL', async () => {
  await using kv = await openFileKv(temporaryDirectory());
  const output = await runCommand(backup, [
    join(temporaryDirectory(), 'backup'),
    '--from',
    kv.path,
  ]);
  expect(output).toEqual(failed(expect.any(Number), 'pass its etcd:// URL'));
});
