/** Runs `holdfast user`, `role` and `tenant` against a Holdfast server and a real etcd. */
import { spawn } from 'node:child_process';
import { text } from 'node:stream/consumers';
import { expect, test, vi } from 'vitest';
import { installed } from '../../../test/servers/daemon.ts';
import { startEtcd } from '../../../test/servers/etcd.ts';
import { MAIN, serving } from '../../../test/servers/holdfast.ts';
import { EXIT } from '../exit-codes.ts';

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

/** The additional rights that users need on a real etcd. See docs/engines/etcd.md. */
const ETCD_RIGHTS = [
  'read .holdfast/era',
  'read .holdfast/authority',
  'readwrite .holdfast/attempt/ --prefix',
];

/** Ends with access control turned on. */
async function manageUsers(place: string, rights: readonly string[] = []): Promise<void> {
  const run = (line: string, input?: string): Promise<Ran> => holdfast(place, line, input);
  const done = { code: 0, out: '', said: '' };
  expect(await run('role add orders')).toEqual(done);
  expect(await run('role add common')).toEqual(done);
  expect(await run('role grant orders readwrite orders/ --prefix')).toEqual(done);
  for (const right of rights) expect(await run(`role grant common ${right}`)).toEqual(done);
  expect((await run('role show orders --json')).out).toBe(
    '[{"right":"readwrite","key":"orders/","to":"orders0"}]\n',
  );
  expect(await run('user add ann', 'secret-1\n')).toEqual(done);
  expect(await run('user grant ann orders')).toEqual(done);
  expect(await run('user grant ann common')).toEqual(done);
  expect((await run('user ls')).out).toBe('ann common orders\n');
  expect((await run('user add bob')).code).toBe(EXIT.usage);
  expect((await run('user grnat ann orders')).said).toContain('did you mean "grant"?');
  await run('user add root', 'secret-2');
  await run('role add root');
  await run('user grant root root');
  expect(await run('user auth-enable')).toEqual(done);
  const ann = `ann:secret-1@${place}`;
  expect(await holdfast(ann, 'put orders/1 x')).toEqual(done);
  expect(await holdfast(ann, 'put other x')).toMatchObject({ code: EXIT.denied });
  expect(await holdfast(ann, 'user rm root')).toMatchObject({ code: EXIT.denied });
}

test('users and roles of a server are managed, and its tenants', async () => {
  const server = await serving(['--engine', 'memory:']);
  try {
    const place = `127.0.0.1:${server.port}`;
    await manageUsers(place);
    const root = `root:secret-2@${place}`;
    expect((await holdfast(root, 'tenant add acme', 'secret-3')).code).toBe(0);
    expect((await holdfast(root, 'tenant ls')).out).toBe('acme\n');
    expect((await holdfast(root, 'tenant show acme')).out).toBe('acme/admin tenant-admin\n');
    expect((await holdfast(`acme%2Fadmin:secret-3@${place}`, 'get orders/1')).code).toBe(EXIT.free);
  } finally {
    server.child.kill('SIGKILL');
  }
});

test.skipIf(!installed('etcd'))('users and roles of etcd are managed', async () => {
  const etcd = await startEtcd();
  try {
    const place = new URL(etcd.url).host;
    expect((await holdfast(place, 'tenant ls')).said).toContain('etcd has no tenants');
    await manageUsers(place, ETCD_RIGHTS);
  } finally {
    await etcd.stop();
  }
});
