/** Arguments that would have no effect are refused, because the command would do something else than was meant. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { command as audit } from './audit/audit.ts';
import { command as guard } from './guards/guard.ts';
import { command as sealKeys } from './guards/seal-keys.ts';
import { command as backup } from './store/backup.ts';
import { command as restore } from './store/restore.ts';
import { command as verify } from './store/verify.ts';

test.each([
  ['--from', sealKeys, ['rotate', '--from', 'http://127.0.0.1:1']],
  ['--server', sealKeys, ['--server', 'etcd://127.0.0.1:1']],
  ['--file', audit, ['list', '--file', 'audit.ndjson']],
  ['--limit', audit, ['verify', '--limit', '3']],
  ['--before', audit, ['export', 'audit.ndjson', '--before', '3']],
  ['--json', audit, ['prune', '--before', '3', '--json']],
  ['--device', guard, ['http', '--device', '/dev/null']],
  ['--route', guard, ['device', '--route', 'PUT /x x']],
])('%s of another verb is refused', async (option, command, args) => {
  await expect(command.run(args)).rejects.toThrow(`Unknown option '${option}'`);
});

test.each([
  ['backup', backup, ['./no-store', './no-file']],
  ['restore', restore, ['./no-file', './no-store', './no-other']],
  ['verify', verify, ['./no-store', './no-other']],
])('%s refuses more names than it uses', async (name, command, args) => {
  await expect(command.run(args)).rejects.toThrow(`holdfast ${name} `);
});

test.each(['/orders/{id}', '/orders/:id', '/orders?id=*', '/orders//*'])(
  'the route %s is refused, because it would match no request',
  async (path) => {
    const marks = mkdtempSync(join(tmpdir(), 'holdfast-marks-'));
    onTestFinished(() => rmSync(marks, { recursive: true }));
    const args = ['http', '--upstream', 'http://127.0.0.1:1', '--marks', marks];
    await expect(guard.run([...args, '--route', `PUT ${path} orders`])).rejects.toThrow('match no');
  },
);

test('a log is verified from a file or from a server', async () => {
  const args = ['verify', '--file', 'audit.ndjson', '--server', 'etcd://127.0.0.1:1'];
  await expect(audit.run(args)).rejects.toThrow('not both');
});

test.each([[sealKeys], [audit], [guard]])('an unknown verb is refused', async (command) => {
  await expect(command.run(['rotat'])).rejects.toMatchObject({ code: 'invalid-argument' });
});
