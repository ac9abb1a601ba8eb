/** Tests finding programs and quoting their arguments on Windows. */

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { findWindowsProgram, windowsInvocation } from './windows-command.ts';

const REFUSAL = expect.objectContaining({ code: 'invalid-argument' });
let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'holdfast-windows-'));
  for (const name of ['npm', 'npm.cmd', 'node.exe', 'node.cmd', 'OLD.BAT', '%a%.cmd', 'dot.cmd.']) {
    writeFileSync(join(folder, name), '');
  }
  mkdirSync(join(folder, 'npm.exe'));
  vi.stubEnv('PATH', `;/missing;"${folder}"`);
});

afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(folder, { recursive: true });
});

test('only finds programs whose extension Windows can execute', () => {
  expect(findWindowsProgram('npm')).toBe(join(folder, 'npm.cmd'));
  expect(findWindowsProgram('node')).toBe(join(folder, 'node.exe'));
  // Windows would drop the trailing dot and run this as a batch file.
  expect(findWindowsProgram('dot.cmd.')).toBeUndefined();
});

test('arguments of a batch file are quoted where cmd.exe would split or drop them', () => {
  const { args } = windowsInvocation(['npm', 'C:\\a\\', '', 'a b', 'a=1'])!;
  expect(args.at(-1)).toBe(`""${join(folder, 'npm.cmd')}" C:\\a\\ "" "a b" "a=1""`);
});

test.each([...'"%!^&|<>()\r\n\x1a', ' \\'])(
  'the argument %j is only rejected for a batch file',
  (special) => {
    const arg = `a${special}`;
    for (const file of ['npm', 'OLD.BAT'])
      expect(() => windowsInvocation([file, arg])).toThrow(REFUSAL);
    expect(windowsInvocation(['node', arg])).toEqual({
      file: join(folder, 'node.exe'),
      args: [arg],
    });
  },
);

test("rejects a batch file with a special character in its path, or a command line that's too long", () => {
  expect(() => windowsInvocation(['%a%'])).toThrow(REFUSAL);
  expect(() => windowsInvocation(['npm', 'a'.repeat(8_000)])).toThrow(REFUSAL);
});
