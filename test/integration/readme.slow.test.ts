/** Runs the first program of README.md against the packed package. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { installPacked } from '../../scripts/packed.mjs';
import { temporaryDirectory } from '../support/directory.ts';
import { installed } from '../support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '../support/servers/postgres.ts';

function readProgram(page: string): string {
  return /```js\n(.*?)```/s.exec(readFileSync(page, 'utf8'))![1]!;
}

test('the front page of the site has the program of README.md', () => {
  expect(readProgram('docs/index.md')).toBe(readProgram('README.md'));
});

test.skipIf(!installed(...postgresCommands)).each(['SIGKILL', 'SIGSTOP'] as const)(
  'the program of README.md stores each page once, although its first process gets %s',
  async (signal) => {
    const cwd = temporaryDirectory();
    await installPacked(cwd, ['pg']);
    await using server = await startPostgres();
    const [, file, name] = / node (\S+) (\w+)$/m.exec(readFileSync('README.md', 'utf8'))!;
    writeFileSync(join(cwd, file!), readProgram('README.md'));
    const start = (id = name!) => {
      const args = [file!, id];
      const child = spawn(process.execPath, args, { cwd, env: { DATABASE_URL: server.url } });
      onTestFinished(() => void child.kill('SIGKILL'));
      return { child, output: once(child.stdout, 'data'), exit: once(child, 'exit') };
    };
    const first = start();
    await first.output;
    first.child.kill(signal);
    const second = start();
    expect(String(await second.output)).toMatch(/^stored page [1-9]/);
    first.child.kill('SIGCONT');
    expect(await second.exit).toEqual([0, null]);
    expect(await first.exit).toEqual(signal === 'SIGKILL' ? [null, signal] : [0, null]);
    const { stdout } = await server.psql('select count(*), count(distinct number) from pages');
    expect(stdout).toBe('20|20');
    expect(String(await start().output)).toContain('pass another name');
    expect(String(await start('another').output)).toMatch(/^stored page 0/);
  },
);
