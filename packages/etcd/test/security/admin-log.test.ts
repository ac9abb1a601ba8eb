/** Tests how the server logs administrative actions. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import {
  AuthService,
  ExtensionsService,
  KVService,
  MaintenanceService,
} from '../../src/wire/messages/methods.ts';
import { PASSWORDS, refusedCall, ServerFixture } from './server-fixture.ts';

let fixture: ServerFixture;

beforeEach(async () => {
  fixture = await ServerFixture.openWithAccessControl();
});

afterEach(() => fixture[Symbol.asyncDispose]());

function lines(message: string, { logged } = fixture): Record<string, string>[] {
  const all = logged.map((line) => JSON.parse(line));
  return all.filter((line) => line[1] === message).map((line) => line[2]);
}

test('each act of an operator has a line with the user, and reads have none', async () => {
  const root = await fixture.as('root');
  await root.unary(AuthService.UserDelete, { name: 'ann' });
  await root.unary(AuthService.UserList, {});
  await root.unary(MaintenanceService.Alarm, { action: 0 });
  await root.unary(MaintenanceService.Alarm, { action: 2, alarm: 1 });
  await root.unary(ExtensionsService.RotateSigningKeys, { discard: true });
  const snapshot = root.stream(MaintenanceService.Snapshot);
  snapshot.send({});
  snapshot.halfClose();
  for await (const _ of snapshot.responses());
  await root.unary(AuthService.UserChangePassword, { name: 'root', password: 'new' });
  const by = { user: 'root', address: '127.0.0.1' };
  expect(lines('admin action')).toEqual([
    { act: 'UserDelete', subject: 'ann', ...by },
    { act: 'Alarm', subject: 'DEACTIVATE NOSPACE', ...by },
    { act: 'RotateSigningKeys', subject: 'discard', ...by },
    { act: 'Snapshot', ...by },
    { act: 'UserChangePassword', subject: 'root', ...by },
  ]);
});

test('a forced release is logged with its reason, and a pretended one is not', async () => {
  const url = `etcd://root:${PASSWORDS.root}@127.0.0.1:${fixture.server.port}`;
  await using locks = await connect(url, { holder: 'the operator' });
  await locks.acquire('orders/42');
  await locks.forceRelease('orders/42', { reason: 'stuck since noon' });
  // `forceRelease` would shorten this note.
  const { session, lockRequest } = await locks.acquire('orders/42');
  await session.send({ type: 'break', hold: lockRequest.holds[0]!, note: 'x'.repeat(100_000) });
  const success = [
    { requestDeleteRange: { key: utf8('nothing') } },
    { requestPut: { key: utf8('.holdfast/session/1/broken/1'), value: utf8('{"note":"x"}') } },
  ];
  await (await fixture.as('root')).unary(KVService.Txn, { success });
  const key = expect.stringMatching(/^orders\/42\//);
  expect(lines('forced release')).toMatchObject([
    { user: 'root', key, reason: 'forced release by the operator: stuck since noon' },
    { reason: '(the reason is too long)' },
  ]);
});

test('no line has a password or a token, even a password that was entered as a name', async () => {
  const token = await fixture.token('root');
  const root = fixture.client({ metadata: [['token', token]] });
  await root.unary(AuthService.UserAdd, { name: 'tim', password: 'secret-1' });
  await root.unary(AuthService.UserChangePassword, { name: 'tim', password: 'secret-2' });
  for (const name of ['secret-3', 'tim']) {
    await refusedCall(fixture.client(), AuthService.Authenticate, { name, password: 'secret-4' });
  }
  expect(lines('login rejected').map(({ subject }) => subject)).toEqual([undefined, 'tim']);
  for (const secret of ['secret', token]) expect(fixture.logged.join()).not.toContain(secret);
});

test('the refusals of one user neither fill the log nor hide those of another', async () => {
  await using still = await ServerFixture.openWithAccessControl({ clock: new ManualClock() });
  const eve = await still.as('eve');
  const request = { name: 'x'.repeat(10_000) };
  for (let i = 0; i < 100; i++) await refusedCall(eve, AuthService.RoleAdd, request);
  await refusedCall(await still.as('ann'), AuthService.AuthDisable, {});
  const failed = lines('admin action failed', still);
  expect(failed).toHaveLength(65);
  expect(failed[0]!.subject).toHaveLength(512);
  expect(failed.at(-1)).toMatchObject({ user: 'ann', act: 'AuthDisable', outcome: 'rejected' });
});
