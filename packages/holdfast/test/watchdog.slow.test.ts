/** Tests the watchdog in a real process whose event loop is blocked. */

import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bundled } from '../../../scripts/bundled.ts';

/**
 * All cases run in one process, because starting a process takes seconds. The last case kills it.
 */
const PROGRAM = `
  const { connect } = await import(${JSON.stringify(bundled('packages/holdfast/src/client/client.ts'))});
  const block = (ms) => { const end = Date.now() + ms; while (Date.now() < end); };

  const plain = await connect('memory:', { ttl: '500ms' });
  const unwatched = await plain.acquire('a');
  block(1_500);
  try { unwatched.ensureHeld(); } catch (error) { console.log('without:', error.details.reason); }
  await plain.close();

  const locks = await connect('memory:', { ttl: '500ms', watchdog: true });
  await (await locks.acquire('a')).release();
  block(1_500);
  console.log('survived without a grant');

  // The timers of a session do not keep the process alive.
  setInterval(() => {}, 1_000);
  const lost = await locks.acquire('a');
  await locks.backend.end(lost.session.id);
  await new Promise((resolve) => lost.signal.addEventListener('abort', resolve));
  await new Promise((resolve) => setTimeout(resolve, 1_000));
  console.log('survived a lost grant');

  await locks.acquire('a');
  block(20_000);
  console.log('survived with a grant');
  process.exit(0);
`;

interface Result {
  readonly signal: NodeJS.Signals | null;
  readonly output: string;
}

function run(program: string, nodeOptions = ''): Promise<Result> {
  const args = ['--input-type=module', '--eval', program];
  const env = { ...process.env, NODE_OPTIONS: nodeOptions };
  const child = spawn(process.execPath, args, { env, stdio: ['ignore', 'pipe', 'pipe'] });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk) => {
      output += String(chunk);
    });
  }
  const deadline = setTimeout(() => child.kill('SIGTERM'), 60_000);
  return new Promise((done) =>
    child.once('close', (_code, signal) => {
      clearTimeout(deadline);
      done({ signal, output });
    }),
  );
}

/**
 * Holds a lock for `ms` without blocking the event loop. `change` is code that tampers with the
 * clocks that the watchdog thread reads at least once a second.
 */
async function holdWithClocks(ms: number, change: string): Promise<Result> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-watchdog-'));
  const file = join(directory, 'clocks.cjs');
  const clocks = `
    const os = require('node:os');
    const { uptime } = os;
    const { now } = Date;
    let readings = 0;
    if (!require('node:worker_threads').isMainThread) { ${change} }`;
  const program = `
    const { connect } = await import(${JSON.stringify(bundled('packages/holdfast/src/client/client.ts'))});
    const locks = await connect('memory:', { ttl: 60_000, watchdog: true });
    await locks.acquire('a');
    await new Promise((resolve) => setTimeout(resolve, ${ms}));
    console.log('survived');
    process.exit(0);`;
  writeFileSync(file, clocks);
  try {
    return await run(program, `--require ${file}`);
  } finally {
    rmSync(directory, { recursive: true });
  }
}

describe('the watchdog', () => {
  test("doesn't kill a process just because its reported uptime jumps", async () => {
    const { output } = await holdWithClocks(
      2_500,
      'os.uptime = () => uptime() + (++readings % 2) * 1e5;',
    );
    expect(output).toContain('survived');
  });

  test('counts the time that the machine spends asleep', async () => {
    const { signal, output } = await holdWithClocks(
      30_000,
      `os.uptime = () => uptime() + (++readings > 1 ? 1e5 : 0);
      Date.now = () => now() + (readings > 1 ? 1e8 : 0);`,
    );
    expect([signal, output.includes('survived')]).toEqual(['SIGKILL', false]);
  });

  const runWithClient = (options: string, steps: string): Promise<Result> =>
    run(`
      const { connect } = await import(${JSON.stringify(bundled('packages/holdfast/src/client/client.ts'))});
      const block = (ms) => { const end = Date.now() + ms; while (Date.now() < end); };
      const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
      const locks = await connect('memory:', { watchdog: true, ...${options} });
      ${steps}
      process.exit(0);`);

  test("doesn't kill a process that only has a schedule", async () => {
    const steps = `locks.schedule('nightly', '0 2 1 1 *', () => {});
      while (!(await locks.transact((tx) => tx.get('.holdfast/schedule/nightly')))) await pause(10);
      await pause(50); block(1_500); console.log('survived');`;
    expect((await runWithClient(`{ ttl: '500ms' }`, steps)).output).toContain('survived');
  });

  test("doesn't kill a blocked process that recovers within the drift margin", async () => {
    const steps = `const { session } = await locks.acquire('a');
      block(session.remainingMs + 200); await pause(1_000); console.log('survived');`;
    expect((await runWithClient('{ ttl: 2_000, drift: 0.4 }', steps)).output).toContain('survived');
  });

  test('uses one thread for all sessions, and watches the earliest deadline', async () => {
    const steps = `let threads = 0;
      process.on('worker', () => threads++);
      for (const ttl of [60_000, 1_000, 70_000]) await locks.acquire('a' + ttl, { ttl });
      await (await locks.acquire('b')).release();
      console.log('threads:', threads); await pause(10); block(20_000);`;
    const { signal, output } = await runWithClient('{}', steps);
    expect([signal, output]).toEqual(['SIGKILL', expect.stringContaining('threads: 1')]);
  });

  let result: Result;

  beforeAll(async () => {
    result = await run(PROGRAM);
  });

  test('control: without the watchdog, a blocked process survives and only its next check fails', () => {
    expect(result.output).toContain('without: suspended');
  });

  test("doesn't kill a process that holds no locks", () => {
    expect(result.output).toContain('survived without a grant');
  });

  test("doesn't kill a process that lost its lock if its event loop is still running", () => {
    expect(result.output).toContain('survived a lost grant');
  });

  test('kills a process that stays blocked past its deadline while holding a lock', () => {
    expect(result.signal).toBe('SIGKILL');
    expect(result.output).not.toContain('survived with a grant');
    expect(result.output).toMatch(
      /The watchdog is killing process \d+\. Its event loop was blocked/,
    );
  });
});
