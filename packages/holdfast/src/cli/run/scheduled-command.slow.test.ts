/** Tests how `holdfast cron` runs, supervises, and terminates a command. */

import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { runOnce } from '#support/schedules.ts';
import { connect, type LockClient } from '../../client/client.ts';
import type { ScheduledRun } from '../../client/schedule/scheduled-run.ts';
import { runScheduledCommand } from './scheduled-command.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

let directory = '';
let locks: LockClient;
beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-cron-'));
  locks = await connect(join(directory, 'locks'), { ttl: '60s', log: () => {} });
});
afterAll(async () => {
  await locks.close();
  rmSync(directory, { recursive: true, force: true });
});

const shell =
  (script: string) =>
  (run: ScheduledRun): Promise<void> =>
    runScheduledCommand(run, ['sh', '-c', `cd ${directory}; ${script}`], MAIN);

test('a command gets its run ID and token, and its exit code decides the result', async () => {
  const [{ id, token, state }, bad] = await Promise.all([
    runOnce(locks, 'good', shell('echo "$HOLDFAST_RUN_ID $HOLDFAST_TOKEN" > run')),
    runOnce(locks, 'bad', shell('exit 3')),
  ]);
  expect([state, bad.state]).toEqual(['completed', 'failed']);
  expect(bad.error).toContain('exited with code 3');
  expect(readFileSync(join(directory, 'run'), 'utf8')).toBe(`${id} ${token}\n`);
});

test('a command that ignores SIGTERM is dead before the next run starts', async () => {
  const script = `[ -e pid ] && { grep "^State:.[^ZX]" /proc/$(cat pid)/status > alive; exit 0; }
    trap '' TERM; echo $$ > pid; while :; do sleep 0.1; done`;
  expect((await runOnce(locks, 'slow', shell(script), { timeout: '3s' })).state).toBe('failed');
  await runOnce(locks, 'slow', shell(script));
  expect(readFileSync(join(directory, 'alive'), 'utf8')).toBe('');
});

test('a command runs again if it was terminated because a lock renewal was late', async () => {
  const job = (run: ScheduledRun): Promise<void> => {
    if (run.attempt > 1) return shell('true')(run);
    // Tell the supervisor that the deadline is near, even though the lock is still held.
    const remainingMs = vi.spyOn(run.grant.session, 'remainingMs', 'get').mockReturnValue(11_000);
    return shell('sleep 600')(run).finally(() => remainingMs.mockRestore());
  };
  const last = await runOnce(locks, 'late', job);
  expect(last).toMatchObject({ state: 'completed', attempt: 2 });
});

test('Node.js options are passed to the command, but not to the supervisor', async () => {
  vi.stubEnv('NODE_OPTIONS', '--require ./exporter-of-the-application.cjs');
  vi.stubEnv('WATCH_REPORT_DEPENDENCIES', '1');
  onTestFinished(() => void vi.unstubAllEnvs());
  expect((await runOnce(locks, 'flags', shell('test -n "$NODE_OPTIONS"'))).state).toBe('completed');
});

test('the error says so when the supervisor crashes', async () => {
  const program = join(directory, 'crash.cjs');
  writeFileSync(program, 'process.exit(7)');
  const job = (run: ScheduledRun): Promise<void> => runScheduledCommand(run, ['true'], program);
  expect((await runOnce(locks, 'crash', job)).error).toContain('its supervisor exited with code 7');
});

test('a supervisor that gets SIGTERM during startup is reported as terminated', async () => {
  const program = join(directory, 'terminated.cjs');
  writeFileSync(program, `process.kill(process.pid, 'SIGTERM'); setTimeout(() => {}, 60_000)`);
  let failure: unknown;
  const job = async (run: ScheduledRun): Promise<void> => {
    failure = await runScheduledCommand(run, ['true'], program).catch((error) => error);
  };
  await runOnce(locks, 'terminated', job);
  expect(String(failure)).toContain('was terminated by SIGTERM');
});

test('a terminated command gets its full grace period even if the TTL is shorter', async () => {
  const client = await connect(join(directory, 'short'), { ttl: '4s', log: () => {} });
  onTestFinished(() => client.close());
  const script = `trap 'sleep 4.2; touch cleaned; exit' TERM; while :; do sleep 0.05; done`;
  await runOnce(client, 'short', shell(script), { timeout: '3s' });
  await expect.poll(() => existsSync(join(directory, 'cleaned')), { timeout: 10_000 }).toBe(true);
});
