/**
 * Runs the examples in docs/guides/schedules.md that `schedules.slow.test.ts` and
 * `nestjs.test.ts` don't cover.
 */

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { makeOverdue } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { connect } from '../../packages/holdfast/src/index.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const NO_DATABASE = 'docs/guides/without-a-database.md';
const run = promisify(execFile);
let home: string;
let env: NodeJS.ProcessEnv;

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'holdfast-schedule-examples-'));
  const record = `echo "\${0##*/}" $* >> '${home}/ran'`;
  const scripts = {
    holdfast: `exec '${process.execPath}' '${MAIN}' "$@"`,
    npx: 'shift; exec "$@"',
    'backup.sh': record,
    'bill.sh': record,
    'job.sh': record,
  };
  for (const [name, script] of Object.entries(scripts)) {
    writeFileSync(join(home, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }
  const PATH = `${home}${delimiter}${process.env.PATH}`;
  env = { ...process.env, PATH, HOLDFAST_URL: join(home, 'locks') };
});
afterEach(() => rmSync(home, { recursive: true, force: true }));

/** Returns the code block that contains `part`. */
function example(part: string, page = 'docs/guides/schedules.md'): string {
  const blocks = [...readFileSync(page, 'utf8').matchAll(/^```\w+\n(.*?)^```/gms)];
  return blocks.map(([, code = '']) => code).find((code) => code.includes(part))!;
}

const whatRan = (): string => readFileSync(join(home, 'ran'), 'utf8');
const shell = (script: string) => run('sh', ['-ec', script], { cwd: home, env });

/** Runs a command line that defines an overdue schedule, and waits until the schedule has run. */
async function runOverdue(
  line: string,
  ...schedule: [name: string, cron: string, timeZone?: string]
): Promise<void> {
  await using locks = await connect(env.HOLDFAST_URL);
  await makeOverdue(locks, ...schedule);
  const program = spawn('sh', ['-c', `exec ${line}`], { cwd: home, env });
  const ended = once(program, 'exit');
  try {
    const listed = async (): Promise<string> =>
      (await shell(example('holdfast cron ls', NO_DATABASE))).stdout;
    await expect.poll(listed, { timeout: 60_000 }).toContain('completed');
  } finally {
    program.kill();
    await ended;
  }
}

/** The file is in this package, so that it can import `holdfast`. */
async function runProgram(code: string): Promise<string> {
  mkdirSync('.cache', { recursive: true });
  const folder = mkdtempSync(resolve('.cache/example-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'example.mjs');
  writeFileSync(file, code.replaceAll("'./", `'${home}/`));
  return (await run(process.execPath, [...SOURCE_FLAGS, file])).stdout;
}

test('the example that defines a schedule on the command line runs its command', async () => {
  const line = example("holdfast cron '0 3").replace(' --url etcd://10.0.0.2:2379', '');
  await runOverdue(line, 'backup', '0 3 * * *');
  expect(whatRan()).toContain('backup.sh\n');
});

test('the example that defines schedules in a file runs their commands', async () => {
  writeFileSync(join(home, 'schedules.json'), example('"backup":'));
  await runOverdue(example('--file'), 'billing', '0 2 1 * *', 'Europe/Berlin');
  expect(whatRan()).toContain('bill.sh --all\n');
});

test.skipIf(!installed(...postgresCommands))(
  "the monthly billing example bills each customer once, even if it's triggered twice",
  async () => {
    const server = await startPostgres();
    onTestFinished(() => server.stop());
    const before = `
    import { createHoldfast } from 'holdfast/postgres';
    import pg from 'pg';
    const pool = new pg.Pool({ connectionString: '${server.url}' });
    await pool.query("create table customers as select 'ann' as customer; create table bills (customer text, month text)");
    const holdfast = await createHoldfast(pool);`;
    const after = `
    for (const _ of [1, 2]) await bills.triggerAndWait({ extra: true });
    console.log((await pool.query('select customer from bills')).rows.map((row) => row.customer).join());
    process.exit();`;
    const code = example("schedule('bills'").replace('holdfast.schedule', 'const bills = $&');
    expect(await runProgram(before + code + after)).toBe('ann\n');
  },
);
