/** Runs `holdfast demo` as a process. */
import { afterEach, expect, test } from 'vitest';
import { holdfast, type Run, waitForOutput } from '../../../../test/support/servers/holdfast.ts';
import { CONSOLE_HEADER } from '../../../holdfast/src/http/console-protocol.ts';

const runs: Run[] = [];
afterEach(() => {
  for (const { child } of runs.splice(0)) child.kill('SIGKILL');
});

function demo(): Run {
  const run = holdfast(['demo', '--listen', '0']);
  runs.push(run);
  return run;
}

test('the buttons cause four troubles, which the console shows', async () => {
  const run = demo();
  const [, url] = await waitForOutput(run, /console: (http:\/\/127\.0\.0\.1:\d+)\//);
  const call = async (query: string, method = 'GET') =>
    (
      await fetch(`${url}/console/?api=${query}`, { method, headers: { [CONSOLE_HEADER]: '1' } })
    ).text();
  await call('demo&name=Cause a deadlock', 'POST');
  await call('demo&name=Pause a holder', 'POST');
  await call('demo&name=Fail a schedule', 'POST');
  await call('demo&name=Make a lock hot', 'POST');
  await waitForOutput(run, /stale: token \d+ < mark \d+/);
  await expect
    .poll(() => call('overview'), { timeout: 10_000 })
    .toMatch(/possible deadlock.*had taken over.*mail server.*hot-lock.*"schedules":2/);
  run.child.kill('SIGINT');
  // `ended` resolves when all processes have closed the output, so the workers have ended, too.
  expect(await run.ended).toBe(0);
});

test('workers end with the demo, also the one that is paused', async () => {
  const run = demo();
  await waitForOutput(run, /is paused/);
  run.child.kill('SIGKILL');
  expect(await run.ended).toBeNull();
});
