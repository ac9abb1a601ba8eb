/**
 * Tests that commands reject arguments that they would otherwise ignore, because they wouldn't do
 * what the user meant.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { failed, runCommand } from '#support/commands.ts';
import { hostAndPort } from './address.ts';
import { command as completion } from './completion.ts';
import { EXIT } from './exit-codes.ts';
import { command as guard } from './guards/guard.ts';
import { runProgram } from './program.ts';
import { command as cron } from './schedules/cron.ts';

test.each([
  ['--device', guard, ['http', '--upstream', 'http://a', '--device', '/dev/null']],
  ['--route', guard, ['device', '--device', '/dev/null', '--route', 'PUT /x x']],
])('rejects %s, which belongs to another subcommand', async (option, command, args) => {
  await expect(command.run(args)).rejects.toThrow(`Unknown option '${option}'`);
});

test.each([
  ['backup', ['./no-store', './no-file']],
  ['restore', ['./no-file', './no-store', './no-other']],
  ['verify', ['./no-store', './no-other']],
])('%s rejects extra arguments', async (name, args) => {
  await expect(runProgram(['store', name, ...args])).rejects.toThrow(
    `Too many arguments for '${name}'`,
  );
});

test.each(['/orders/{id}', '/orders/:id', '/orders?id=*', '/orders//*'])(
  'the route %s is rejected, because it would match no request',
  async (path) => {
    const marks = mkdtempSync(join(tmpdir(), 'holdfast-marks-'));
    onTestFinished(() => rmSync(marks, { recursive: true }));
    const args = ['http', '--upstream', 'http://127.0.0.1:1', '--marks', marks];
    await expect(guard.run([...args, '--route', `PUT ${path} orders`])).rejects.toThrow(
      'would never match',
    );
  },
);

test('rejects an unknown subcommand', async () => {
  await expect(guard.run(['htp'])).rejects.toMatchObject({ code: 'invalid-argument' });
});

test.each([
  ['Unknown command', completion, 'toString'],
  ['Too many arguments', completion, 'bash zsh'],
  ['Too many arguments', cron, 'ls billing'],
  ["Missing required argument 'name'", cron, 'pause'],
  ['Put --url after "pause"', cron, '--url ./other pause a'],
  ['Too many arguments', cron, 'pause a b'],
  ["Missing required argument 'name'", cron, 'history'],
  ['Expected a whole number of at least 1', cron, 'history billing --limit 0'],
])('invalid arguments fail with the message "%s" (%#)', async (text, command, line) => {
  expect(await runCommand(command, line.split(' '))).toEqual(failed(EXIT.usage, text));
});

test('a listen address needs a port of at most 65535, and the host is optional', () => {
  expect(hostAndPort('listen', '65535')).toStrictEqual({ port: 65_535 });
  expect(hostAndPort('listen', ':80')).toStrictEqual({ port: 80 });
  expect(hostAndPort('listen', '[::1]:80')).toEqual({ host: '::1', port: 80 });
  for (const wrong of ['65536', 'host', '::1:80']) {
    expect(() => hostAndPort('listen', wrong)).toThrow(
      `--listen must be HOST:PORT, got "${wrong}"`,
    );
  }
});

test.each([
  ['rnu', 'Did you mean run?'],
  ['run a --wiat-timeout 5s -- true', '(Did you mean --wait-timeout?). See holdfast run --help'],
  ['who a', 'Did you mean holdfast lock who?'],
  ['help backup', 'Did you mean holdfast store backup?'],
  ['verify', 'holdfast store verify or holdfast witness verify'],
  ['stor', 'Did you mean store?'],
  ['lock ls', 'use holdfast ls'],
  ['lock nightly -- true', 'use holdfast run LOCK -- COMMAND'],
  ['lock who -- a b', 'See holdfast lock who --help'],
  ['witness sequencer rnu', 'Did you mean run?'],
  ['run a ls --try', 'Too many arguments'],
  ['run a b -- true', 'Too many arguments'],
  ['run a', 'Missing the command. Put it after "--"'],
  ['cron nonsense -- true --help', 'nonsense'],
])('holdfast %s is rejected with "%s"', async (line, text) => {
  const args = line.split(' ');
  expect(await runCommand({ run: runProgram }, args)).toEqual(failed(EXIT.usage, text));
});
