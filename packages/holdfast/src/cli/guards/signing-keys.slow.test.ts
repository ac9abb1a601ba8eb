import { expect, onTestFinished, test } from 'vitest';
import { runCommand } from '../../../../../test/support/commands.ts';
import { temporaryDirectory } from '../../../../../test/support/directory.ts';
import { type Serving, serving } from '../../../../../test/support/servers/holdfast.ts';
import { connect } from '../../client/client.ts';
import { command } from './signing-keys.ts';

async function startServer(directory: string): Promise<Serving> {
  const run = await serving(['--store', directory]);
  onTestFinished(() => void run.child.kill('SIGKILL'));
  return run;
}

async function readSigningKeyId(port: number): Promise<string> {
  await using locks = await connect(`etcd://127.0.0.1:${port}`);
  const { signed } = await locks.withLock('orders/42', (grant) => grant.signedToken());
  return signed.split('.')[1]!;
}

test('the keys of a server are kept after a restart, rotate on demand, and can be discarded', async () => {
  const directory = temporaryDirectory();
  const first = await startServer(directory);
  const before = await readSigningKeyId(first.port);
  first.child.kill('SIGKILL');
  await first.ended;
  const { port } = await startServer(directory);
  const rotate = ['rotate', '--server', `etcd://127.0.0.1:${port}`];
  const readPublished = async () =>
    (await fetch(`http://127.0.0.1:${port}/.well-known/holdfast-signing-keys`)).text();
  expect(await readSigningKeyId(port)).toBe(before);
  const { out } = await runCommand(command, rotate);
  const after = await readSigningKeyId(port);
  expect(out).toContain(`Now signing with ${after}`);
  expect(after).not.toBe(before);
  expect(await readPublished()).toContain(before);
  await runCommand(command, [...rotate, '--discard']);
  expect(await readPublished()).not.toContain(after);
}, 180_000);
