import { expect, test } from 'vitest';
import { bundled } from '../../../../../scripts/bundled.ts';
import {
  type Serving,
  serving,
  waitForOutput,
} from '../../../../../test/support/servers/holdfast.ts';

const PRELOAD = bundled('test/support/preload-spans.ts');

async function ask(run: Serving): Promise<void> {
  const body = JSON.stringify({ key: 'YQ==' });
  await fetch(`http://127.0.0.1:${run.port}/v3/kv/range`, { method: 'POST', body });
}

async function stopped(run: Serving): Promise<string> {
  run.child.kill('SIGTERM');
  await run.ended;
  return run.stderr();
}

test('a server that is started with an SDK records spans', async () => {
  const run = await serving(['--store', 'memory:'], ['--import', PRELOAD]);
  await ask(run);
  await waitForOutput(run, /span etcdserverpb\.KV\/Range/);
  expect(await stopped(run)).toContain('tracing with OpenTelemetry');
});

test('control: a server without an SDK records none', async () => {
  const run = await serving(['--store', 'memory:']);
  await ask(run);
  expect(await stopped(run)).not.toMatch(/span |OpenTelemetry/);
});
