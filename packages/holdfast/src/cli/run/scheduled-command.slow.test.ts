import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { MAIN } from '../../../../../test/support/servers/holdfast.ts';
import { type Client, connect } from '../../client/client.ts';
import { type Tick, WorkTerminatedError } from '../../client/schedule/tick.ts';
import { runTickCommand } from './tick-command.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

let directory = '';
let hf: Client;
beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-tick-'));
  hf = await connect(join(directory, 'locks'), { ttl: '60s', log: () => {} });
});
afterAll(async () => {
  await hf.close();
  rmSync(directory, { recursive: true, force: true });
});

const shell =
  (script: string) =>
  (tick: Tick): Promise<void> =>
    runTickCommand(tick, ['sh', '-c', `cd ${directory}; ${script}`], MAIN);

test('a command finds its tick, and its exit code decides', async () => {
  const good = hf.schedule(
    'good',
    '0 0 1 1 *',
    shell('echo "$HOLDFAST_TICK $HOLDFAST_TOKEN" > tick'),
  );
  const bad = hf.schedule('bad', '0 0 1 1 *', shell('exit 3'));
  const [{ atMs, token }] = await Promise.all([
    good.run(),
    expect(bad.run()).rejects.toThrow(/failed: .* ended with the exit code 3/),
  ]);
  const tick = readFileSync(join(directory, 'tick'), 'utf8');
  expect(tick).toBe(`good/${new Date(atMs).toISOString()} ${token}\n`);
});

test('a command that ignores SIGTERM is dead before the next attempt starts', async () => {
  const script = `[ -e pid ] && { grep "^State:.[^ZX]" /proc/$(cat pid)/status > alive; exit 0; }
    trap '' TERM; echo $$ > pid; while :; do sleep 0.1; done`;
  const options = { timeLimit: '3s', retries: 1, backOff: '1ms' };
  const report = await hf.schedule('slow', '0 0 1 1 *', shell(script), options).run();
  expect(report.attempts).toBe(2);
  expect(readFileSync(join(directory, 'alive'), 'utf8')).toBe('');
});

test('a command that was ended because a renewal was late runs again, without using a retry', async () => {
  const job = (tick: Tick): Promise<void> => {
    if (tick.attempt > 1) return shell('true')(tick);
    // The supervisor learns of a deadline that is near, while the lock stays held.
    const remainingMs = vi.spyOn(tick.grant.session, 'remainingMs', 'get').mockReturnValue(11_000);
    return shell('sleep 600')(tick).finally(() => remainingMs.mockRestore());
  };
  const report = await hf.schedule('late', '0 0 1 1 *', job).run();
  expect(report).toMatchObject({ state: 'done', attempts: 2 });
});

test('the supervisor does not get the options of Node.js, and the command does', async () => {
  vi.stubEnv('NODE_OPTIONS', '--require ./exporter-of-the-application.cjs');
  vi.stubEnv('WATCH_REPORT_DEPENDENCIES', '1');
  onTestFinished(() => void vi.unstubAllEnvs());
  await hf.schedule('flags', '0 0 1 1 *', shell('test -n "$NODE_OPTIONS"')).run();
});

test('a supervisor that crashes is reported as such', async () => {
  const program = join(directory, 'crash.cjs');
  writeFileSync(program, 'process.exit(7)');
  const job = (tick: Tick): Promise<void> => runTickCommand(tick, ['true'], program);
  const running = hf.schedule('crash', '0 0 1 1 *', job).run();
  await expect(running).rejects.toThrow('its supervisor ended with the exit code 7');
});

test('a supervisor that gets SIGTERM while it starts counts as told to end', async () => {
  const program = join(directory, 'terminated.cjs');
  writeFileSync(program, `process.kill(process.pid, 'SIGTERM'); setTimeout(() => {}, 60_000)`);
  let failure: unknown;
  const job = async (tick: Tick): Promise<void> => {
    failure = await runTickCommand(tick, ['true'], program).catch((error) => error);
  };
  await hf.schedule('terminated', '0 0 1 1 *', job).run();
  expect(failure).toBeInstanceOf(WorkTerminatedError);
});

test('a command that must end has its grace time, also if the TTL is shorter', async () => {
  const client = await connect(join(directory, 'short'), { ttl: '4s', log: () => {} });
  onTestFinished(() => client.close());
  const script = `trap 'sleep 4.2; touch cleaned; exit' TERM; while :; do sleep 0.05; done`;
  const schedule = client.schedule('short', '0 0 1 1 *', shell(script), { timeLimit: '3s' });
  await schedule.run().catch(() => {});
  await expect.poll(() => existsSync(join(directory, 'cleaned')), { timeout: 10_000 }).toBe(true);
});
