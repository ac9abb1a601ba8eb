/** Runs the program of README.md against the packed package. */
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { connect } from '../../packages/holdfast/src/index.ts';
import { installPacked } from '../../scripts/packed.mjs';
import { temporaryDirectory } from '../support/directory.ts';
import { installed } from '../support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '../support/servers/postgres.ts';
import { eventually } from '../support/waiting.ts';

test.skipIf(!installed(...postgresCommands))(
  'the program of README.md sells a seat, and runs its schedule',
  async () => {
    const cwd = temporaryDirectory();
    await installPacked(cwd, ['pg']);
    await using server = await startPostgres();
    const [, program] = /```ts\n(.*?)```/s.exec(readFileSync('README.md', 'utf8'))!;
    const child = spawn(process.execPath, ['--input-type=module', '--eval', program!], {
      cwd,
      env: { DATABASE_URL: server.url },
    });
    onTestFinished(() => void child.kill('SIGKILL'));
    await using hf = await connect(server.url);
    await eventually(async () => (await hf.schedules.list()).length === 1, 'the schedule');
    expect((await server.psql('table sales')).stdout).toBe('7');
    await hf.schedules.run('reopen');
    expect((await server.psql('select count(*) from sales')).stdout).toBe('0');
  },
);
