/** Runs `holdfast demo` as a process. */
import { afterEach, expect, test } from 'vitest';
import { holdfast, type Run, waitForOutput } from '../../../../test/support/servers/holdfast.ts';
import { CONSOLE_HEADER } from '../../../holdfast/src/operator/console/protocol.ts';

const runs: Run[] = [];
afterEach(() => {
  for (const { child } of runs.splice(0)) child.kill('SIGKILL');
});

const START = 'demo&name=Start the demonstration';
const OWN_PAGE: Record<string, string> = { [CONSOLE_HEADER]: '1' };

async function launch(...args: string[]) {
  const run = holdfast([...args, '--listen', '0']);
  runs.push(run);
  const [url] = await waitForOutput(run, /http:\/\/127\.0\.0\.1:\d+/);
  const call = async (query: string, method = 'GET', headers = OWN_PAGE) =>
    (await fetch(`${url}/console/?api=${query}`, { method, headers })).text();
  return { run, call };
}

test('a deployed server cannot start the demonstration', async () => {
  const { call } = await launch('server', 'run', '--store', 'memory:');
  expect(await call('about')).toContain('"demoButtons":[]');
  expect(await call(START, 'POST')).toContain('"status":404');
});

test("only the console's own page starts the demonstration, and only once", async () => {
  const { call } = await launch('demo');
  for (const headers of [{}, { ...OWN_PAGE, 'sec-fetch-site': 'cross-site' }])
    expect(await call(START, 'POST', headers)).toContain('"status":403');
  expect(await call(START, 'GET')).toContain('"status":404');
  expect(await call(START, 'POST')).toContain('Three workers');
  expect(await call(START, 'POST')).toContain('"status":404');
});

test('one click leads to a refused write, and further buttons cause other troubles', async () => {
  const { run, call } = await launch('demo');
  await call(START, 'POST');
  await waitForOutput(run, /stale: token \d+ < mark \d+/);
  await call('demo&name=Cause a deadlock', 'POST');
  await call('demo&name=Pause a holder', 'POST');
  await call('demo&name=Fail a schedule', 'POST');
  await call('demo&name=Make a lock hot', 'POST');
  await expect
    .poll(() => call('overview'), { timeout: 30_000 })
    .toMatch(/possible deadlock.*had taken over.*mail server.*hot-lock.*"schedules":2/);
  run.child.kill('SIGINT');
  // `ended` resolves when all processes have closed the output, so the workers have ended, too.
  expect(await run.ended).toBe(0);
});

test('workers end with the demo, also the one that is paused', async () => {
  const { run, call } = await launch('demo');
  await call(START, 'POST');
  await waitForOutput(run, /is paused/);
  run.child.kill('SIGKILL');
  expect(await run.ended).toBeNull();
});
