/**
 * Tests the Auth service's responses. etcd clients recognize errors by their exact code and
 * message.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import { AuthService as Auth } from '../../wire/messages/methods.ts';
import type { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { PASSWORD_LENGTH_MAX } from '../access/passwords.ts';

const [A, B, C] = [utf8('a'), utf8('b'), utf8('c')];

let fixture: ServerFixture;
let root: GrpcClient;

beforeAll(async () => {
  fixture = await ServerFixture.openWithAccessControl({ passwordLengthMin: 4 });
  root = await fixture.as('root');
});

afterAll(() => fixture[Symbol.asyncDispose]());

const REFUSALS: [message: string, code: number, method: Method, request: object][] = [
  ['user name is empty', 3, Auth.UserAdd, { password: 'secret' }],
  ['user name already exists', 9, Auth.UserAdd, { name: 'ann', password: 'secret' }],
  ['user name not found', 9, Auth.UserDelete, { name: 'tim' }],
  ['user name not found', 9, Auth.UserChangePassword, { name: 'tim', password: 'secret' }],
  ['user name not found', 9, Auth.UserGrantRole, { user: 'tim', role: 'ab' }],
  ['role name not found', 9, Auth.UserGrantRole, { user: 'ann', role: 'other' }],
  ['role is not granted to the user', 9, Auth.UserRevokeRole, { name: 'eve', role: 'ab' }],
  ['role name is empty', 3, Auth.RoleAdd, {}],
  ['role name already exists', 9, Auth.RoleAdd, { name: 'ab' }],
  ['role name not found', 9, Auth.RoleGet, { role: 'other' }],
  ['role name not found', 9, Auth.RoleDelete, { role: 'other' }],
  ['role name not found', 9, Auth.RoleGrantPermission, { name: 'other', perm: { key: A } }],
  ['permission not given', 3, Auth.RoleGrantPermission, { name: 'ab' }],
  [
    'permission is not granted to the role',
    9,
    Auth.RoleRevokePermission,
    { role: 'ab', key: A, rangeEnd: B },
  ],
];

for (const [message, code, method, request] of REFUSALS) {
  const name = method.path.split('/').at(-1);
  test(`${name} fails with "${message}" and changes nothing`, async () => {
    const before = fixture.server.backend.access.state;
    const denial = await refusedCall(root, method, request);
    expect(denial).toEqual({ code, message: `etcdserver: ${message}` });
    expect(fixture.server.backend.access.state).toEqual(before);
  });
}

test.each([
  ['no key', {}],
  ['an empty range', { key: A, rangeEnd: A }],
  ['an unknown type', { key: A, permType: 3 }],
])('a permission with %s is refused', async (_name, perm) => {
  const denial = await refusedCall(root, Auth.RoleGrantPermission, { name: 'ab', perm });
  expect(denial).toEqual({ code: 3, message: 'etcdserver: invalid auth management' });
});

test('enabling access control again does not end the logins', async () => {
  const { authRevision } = await root.unary(Auth.AuthStatus, {});
  await root.unary(Auth.AuthEnable, {});
  expect(await root.unary(Auth.AuthStatus, {})).toMatchObject({ enabled: true, authRevision });
});

test('a user without a password cannot log in with any password', async () => {
  const name = 'machine';
  await root.unary(Auth.UserAdd, { name, password: 'secret', options: { noPassword: true } });
  for (const password of ['', 'secret']) {
    expect(await refusedCall(fixture.client(), Auth.Authenticate, { name, password })).toEqual({
      code: 2,
      message: 'auth: authentication failed, password was given for no password user',
    });
  }
});

test.each([
  { length: 3, code: 3 },
  { length: 4, code: undefined },
  { length: PASSWORD_LENGTH_MAX, code: undefined },
  { length: PASSWORD_LENGTH_MAX + 1, code: 3 },
])('the limits of a password are inclusive: $length characters', async ({ length, code }) => {
  const password = 'p'.repeat(length);
  const added = await refusedCall(root, Auth.UserAdd, { name: `user-${length}`, password });
  const changed = await refusedCall(root, Auth.UserChangePassword, { name: 'eve', password });
  expect([added?.code, changed?.code]).toEqual([code, code]);
});

test('a password that ends with a zero byte is refused, because no login could match it', async () => {
  const added = await refusedCall(root, Auth.UserAdd, { name: 'padded', password: 'secret\0' });
  expect(added?.code).toBe(3);
});

test('a role lists its permissions as they were granted, without the revoked one', async () => {
  const role = 'listed';
  const read = { permType: 0, key: A };
  const write = { permType: 1, key: A, rangeEnd: B };
  const both = { permType: 2, key: B, rangeEnd: C };
  await root.unary(Auth.RoleAdd, { name: role });
  for (const perm of [read, write, both]) {
    await root.unary(Auth.RoleGrantPermission, { name: role, perm });
  }
  expect((await root.unary(Auth.RoleGet, { role })).perm).toMatchObject([read, write, both]);
  await root.unary(Auth.RoleRevokePermission, { role, key: A, rangeEnd: B });
  expect((await root.unary(Auth.RoleGet, { role })).perm).toMatchObject([read, both]);
});
