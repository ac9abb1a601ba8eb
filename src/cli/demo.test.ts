/** Runs `holdfast demo` as a process. */
import { afterEach, expect, test } from 'vitest';
import { holdfast, type Run, waitForOutput } from '../../test/support/servers/holdfast.ts';

const runs: Run[] = [];
afterEach(() => {
  for (const { child } of runs.splice(0)) child.kill('SIGKILL');
});

function demo(): Run {
  const run = holdfast(['demo', '--listen', '0']);
  runs.push(run);
  return run;
}

test('a worker that was paused is refused, and the refusal is reported to the authority', async () => {
  const run = demo();
  const [, url] = await waitForOutput(run, /console: (http:\/\/127\.0\.0\.1:\d+)\//);
  const [, token] = await waitForOutput(run, /stale: token (\d+) < mark \d+/);
  const key = btoa(`.holdfast/refused/${token}/`);
  const body = JSON.stringify({ key, range_end: btoa(`.holdfast/refused/${token}0`) });
  let count: string | undefined;
  while (count !== '1') {
    const answer = await fetch(`${url}/v3/kv/range`, { method: 'POST', body });
    ({ count } = (await answer.json()) as { count?: string });
  }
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
