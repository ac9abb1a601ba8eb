/** Runs `holdfast server user`, `role`, and `tenant` against a Holdfast server and real etcd. */
import { spawn } from 'node:child_process';
import { text } from 'node:stream/consumers';
import { expect, test, vi } from 'vitest';
import { failed, printed, runCommand, serveMemory } from '../../../../../test/support/commands.ts';
import { installed } from '../../../../../test/support/servers/daemon.ts';
import { startEtcd } from '../../../../../test/support/servers/etcd.ts';
import { MAIN, serving } from '../../../../../test/support/servers/holdfast.ts';
import { EXIT } from '../../../../holdfast/src/cli/exit-codes.ts';
import { command as role } from './role.ts';
import { command as tenant } from './tenant.ts';
import { command as user } from './user.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

interface Ran {
  readonly code: number | null;
  readonly out: string;
  readonly said: string;
}

async function holdfast(place: string, line: string, input = ''): Promise<Ran> {
  const env = { ...process.env, HOLDFAST_URL: `etcd://${place}` };
  const child = spawn(process.execPath, [MAIN, ...line.split(' ')], { env });
  child.stdin.end(input);
  const exit = new Promise<number | null>((resolve) => child.once('close', resolve));
  const [out, said] = await Promise.all([text(child.stdout), text(child.stderr)]);
  return { code: await exit, out, said };
}

/** The additional rights that users need on a real etcd. See docs/reference/etcd.md. */
const ETCD_RIGHTS = [
  'read .holdfast/epoch',
  'read .holdfast/backend-id',
  'readwrite .holdfast/session/ --prefix',
];

/** Ends with access control turned on. */
async function manageUsers(place: string, rights: readonly string[] = []): Promise<void> {
  const run = (line: string, input?: string): Promise<Ran> => holdfast(place, line, input);
  const done = { code: 0, out: '', said: '' };
  expect(await run('server role add orders')).toEqual(done);
  expect(await run('server role add common')).toEqual(done);
  expect(await run('server role grant orders readwrite orders/ --prefix')).toEqual(done);
  for (const right of rights) expect(await run(`server role grant common ${right}`)).toEqual(done);
  expect((await run('server role show orders --json')).out).toBe(
    '[{"right":"readwrite","key":"orders/","to":"orders0"}]\n',
  );
  expect(await run('server user add ann', 'secret-1\n')).toEqual(done);
  expect(await run('server user grant ann orders')).toEqual(done);
  expect(await run('server user grant ann common')).toEqual(done);
  expect((await run('server user ls')).out).toBe('ann common orders\n');
  expect((await run('server user add bob')).code).toBe(EXIT.usage);
  expect((await run('server user grnat ann orders')).said).toContain('Did you mean grant?');
  await run('server user add root', 'secret-2');
  await run('server role add root');
  await run('server user grant root root');
  expect(await run('server user auth-enable')).toEqual(done);
  const ann = `ann:secret-1@${place}`;
  expect(await holdfast(ann, 'kv put orders/1 x')).toEqual(done);
  expect(await holdfast(ann, 'kv put other x')).toMatchObject({ code: EXIT.denied });
  expect(await holdfast(ann, 'server user rm root')).toMatchObject({ code: EXIT.denied });
}

test('users and roles of a server are managed, and its tenants', async () => {
  const server = await serving(['--store', 'memory:']);
  try {
    const place = `127.0.0.1:${server.port}`;
    await manageUsers(place);
    const root = `root:secret-2@${place}`;
    expect((await holdfast(root, 'server tenant add acme', 'secret-3')).code).toBe(0);
    expect((await holdfast(root, 'server tenant ls')).out).toBe('acme\n');
    expect((await holdfast(root, 'server tenant show acme')).out).toBe('acme/admin tenant-admin\n');
    expect((await holdfast(`acme%2Fadmin:secret-3@${place}`, 'kv get orders/1')).code).toBe(
      EXIT.free,
    );
  } finally {
    server.child.kill('SIGKILL');
  }
});

test.skipIf(!installed('etcd'))('users and roles of etcd are managed', async () => {
  const etcd = await startEtcd();
  try {
    const place = new URL(etcd.url).host;
    expect((await holdfast(place, 'server tenant ls')).said).toContain(
      "etcd doesn't support tenants",
    );
    await manageUsers(place, ETCD_RIGHTS);
  } finally {
    await etcd.stop();
  }
});

test('the rights of a role are granted and revoked, for a key and for a prefix', async () => {
  const { run } = await serveMemory();
  await run(role, 'add', 'orders');
  await run(role, 'grant', 'orders', 'read', 'a');
  await run(role, 'grant', 'orders', 'write', 'b/', '--prefix');
  expect(await run(role, 'show', 'orders')).toEqual(printed('read a\nwrite b/ b0\n'));
  expect(await run(role, 'revoke', 'orders', 'b/', '--prefix')).toEqual(printed());
  expect(await run(role, 'show', 'orders')).toEqual(printed('read a\n'));
  expect(await run(role, 'ls')).toEqual(printed('orders\n'));
  expect(await run(role, 'rm', 'orders')).toEqual(printed());
  expect(await run(role, 'ls', '--json')).toEqual(printed('[]\n'));
});

test('a user loses a role, and is removed', async () => {
  const { run, url } = await serveMemory();
  await runCommand(user, ['add', 'ann', '--url', url], 'secret');
  await run(role, 'add', 'orders');
  await run(user, 'grant', 'ann', 'orders');
  const shown = printed('[{"name":"ann","roles":["orders"]}]\n');
  expect(await run(user, 'show', 'ann', '--json')).toEqual(shown);
  expect(await run(user, 'revoke', 'ann', 'orders')).toEqual(printed());
  expect(await run(user, 'ls')).toEqual(printed('ann\n'));
  expect(await run(user, 'rm', 'ann')).toEqual(printed());
  expect(await run(user, 'ls')).toEqual(printed());
});

test('a changed password logs in, without the line end of its file', async () => {
  const { run, url } = await serveMemory();
  await runCommand(user, ['add', 'root', '--url', url], 'old');
  await runCommand(user, ['password', 'root', '--url', url], 'new\r\n');
  await run(user, 'grant', 'root', 'root');
  await run(user, 'auth-enable');
  const root = ['--url', url.replace('//', '//root:new@')];
  expect(await runCommand(user, ['auth', ...root])).toEqual(printed('true\n'));
  expect(await runCommand(user, ['auth-disable', ...root])).toEqual(printed());
  expect(await run(user, 'auth', '--json')).toEqual(printed('[{"auth":false}]\n'));
});

test('a second tenant is added, and a tenant shows only its own users', async () => {
  const { run, url } = await serveMemory();
  for (const name of ['acme2', 'acme']) {
    expect(await runCommand(tenant, ['add', name, '--url', url], 'secret')).toEqual(printed());
  }
  expect(await run(tenant, 'ls')).toEqual(printed('acme\nacme2\n'));
  expect(await run(tenant, 'show', 'acme')).toEqual(printed('acme/admin tenant-admin\n'));
  expect((await run(role, 'show', 'tenant-admin')).out).toMatch(/^readwrite /);
});

test.each([
  ["Missing required argument 'role'", user, ['grant', 'ann']],
  ['Too many arguments', user, ['rm', 'ann', 'bob']],
  ['The role is empty', role, ['add', '']],
  ['"all". Use one of read, write, readwrite', role, ['grant', 'orders', 'all', 'a']],
  ["can't contain a slash", tenant, ['add', 'a/b']],
])('wrong arguments get the message "%s"', async (text, command, args) => {
  const { run } = await serveMemory();
  expect(await run(command, ...args)).toEqual(failed(EXIT.usage, text));
});

test('a directory has no users', async () => {
  const refused = failed(EXIT.unavailable, 'Only etcd and Holdfast servers have users');
  expect(await runCommand(user, ['ls', '--url', './locks'])).toEqual(refused);
});
