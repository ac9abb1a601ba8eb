/** `backup` and `copy` must fail if their result could not replace the store. */
import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { installed } from '../../../test/support/servers/daemon.ts';
import { startEtcd } from '../../../test/support/servers/etcd.ts';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { copy } from '../src/kv/copy.ts';
import { openMemoryKv } from '../src/kv/memory/kv.ts';
import { openKv } from '../src/kv/open.ts';
import { AuthService } from '../src/wire/messages/methods.ts';
import { PASSWORDS, ServerFixture } from './security/server-fixture.ts';

async function expectNoBackup(port: number, reason: string): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-backup-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'backup');
  writeFileSync(file, 'yesterday');
  const args = [
    'packages/holdfast/src/cli/main.ts',
    'store',
    'backup',
    file,
    '--from',
    `etcd://127.0.0.1:${port}`,
  ];
  await expect(promisify(execFile)(process.execPath, [...SOURCE_FLAGS, ...args])).rejects.toThrow(
    reason,
  );
  expect([readdirSync(directory), readFileSync(file, 'utf8')]).toEqual([['backup'], 'yesterday']);
}

test.skipIf(!installed('etcd'))('a backup of etcd is refused', async () => {
  await using etcd = await startEtcd();
  await expectNoBackup(etcd.port, 'etcdctl snapshot save');
});

test('a backup that cannot be read back does not replace the last one', async () => {
  await using fixture = await ServerFixture.open();
  const whole = fixture.kv.operator.backup();
  fixture.kv.operator.backup = async function* () {
    for await (const chunk of whole) yield chunk.subarray(0, 40);
  };
  await expectNoBackup(fixture.server.port, 'incomplete');
});

test('a copy through a server that hides users or tenants is refused, but a tenant can be exported', async () => {
  await using fixture = await ServerFixture.openWithAccessControl();
  const copyAs = async (login: string): Promise<number> => {
    await using source = await openKv(`etcd://${login}127.0.0.1:${fixture.server.port}`);
    await using target = await openMemoryKv();
    await source.txn({ success: [{ type: 'put', key: utf8('a') }] });
    return (await copy(source, target)).keys;
  };
  const advice = 'copy from its --store';
  await expect(copyAs(`root:${PASSWORDS.root}@`)).rejects.toThrow(advice);
  const root = await fixture.as('root');
  await root.unary(AuthService.UserAdd, { name: 'acme/x', password: 'pw' });
  await root.unary(AuthService.UserGrantRole, { user: 'acme/x', role: 'root' });
  expect(await copyAs('acme%2Fx:pw@')).toBe(1);

  // The advice works.
  await using kv = await openMemoryKv();
  await copy(fixture.kv, kv);
  await using moved = await ServerFixture.open({ kv });
  const { users } = await (await moved.as('root')).unary(AuthService.UserList, {});
  expect(users).toEqual(['acme/x', 'ann', 'eve', 'root']);

  // The keys of a tenant outlive its users.
  await root.unary(AuthService.AuthDisable, {});
  for (const name of users) await root.unary(AuthService.UserDelete, { name });
  await root.unary(AuthService.RoleDelete, { role: 'ab' });
  await expect(copyAs('')).rejects.toThrow(advice);
});

test('a server warns if certificates should name users while access control is off', async () => {
  await using open = await ServerFixture.open({ certificateUsers: true });
  await using closed = await ServerFixture.openWithAccessControl({ certificateUsers: true });
  expect(open.logged.join()).toContain('--certificate-users has no effect');
  expect(closed.logged.join()).not.toContain('--certificate-users');
});
