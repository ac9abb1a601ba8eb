/** Tests the errors that a server reports when it can't listen. */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { ServerFixture } from '../../test/security/server-fixture.ts';
import { serve } from './serve.ts';

const hasUnixSockets = process.platform !== 'win32';

async function makeSocketPath(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'holdfast-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  return join(directory, 's');
}

function unavailable(message: string): object {
  return { code: 'unavailable', message: expect.stringContaining(message) };
}

test('a port in use is named in the error, with the remedy', async () => {
  await using fixture = await ServerFixture.open();
  const { port } = fixture.server;
  const error = await serve({ kv: fixture.kv, listen: { port } }).catch((e: unknown) => e);
  expect(error).toMatchObject(unavailable(`127.0.0.1:${port} is in use by another program`));
  expect(error).toMatchObject(unavailable('choose another port with --listen'));
});

test.runIf(hasUnixSockets)('a file at the path of the socket is reported and kept', async () => {
  await using fixture = await ServerFixture.open();
  const path = await makeSocketPath();
  await writeFile(path, 'data');
  await expect(serve({ kv: fixture.kv, listen: { path } })).rejects.toMatchObject(
    unavailable(`${path} already exists, either as a running program's socket`),
  );
  expect(await readFile(path, 'utf8')).toBe('data');
});

test.runIf(hasUnixSockets)('other errors of listening name the address', async () => {
  await using fixture = await ServerFixture.open();
  const path = join(await makeSocketPath(), 's');
  await expect(serve({ kv: fixture.kv, listen: { path } })).rejects.toMatchObject(
    unavailable(`Can't listen on ${path}: `),
  );
});

test.runIf(hasUnixSockets)('a server that cannot listen for probes frees its address', async () => {
  await using fixture = await ServerFixture.open();
  const { port } = fixture.server;
  const options = { kv: fixture.kv, listen: { path: await makeSocketPath() } };
  await expect(serve({ ...options, probes: { port } })).rejects.toMatchObject(
    unavailable(`Can't listen for health checks and metrics on 127.0.0.1:${port}: `),
  );
  await (await serve(options)).close();
});
