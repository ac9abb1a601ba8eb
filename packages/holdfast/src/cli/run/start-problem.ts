/** Explains why a command can't be started. */
import { accessSync, constants, existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { invalidArgument } from '../../model/errors.ts';
import { findWindowsProgram, windowsInvocation } from './windows-command.ts';

/**
 * Validates a command that will run later. Throws `invalid-argument` if it definitely can't start.
 */
export function checkCommand(command: readonly string[]): void {
  checkArguments(command);
  const [program = ''] = command;
  const problem = findProblem(program);
  if (problem) throw invalidArgument(`${program} ${problem}.`);
}

/** Throws `invalid-argument` if the arguments might not reach the program unchanged. */
export function checkArguments(command: readonly string[]): void {
  if (process.platform === 'win32') windowsInvocation(command);
}

/**
 * Returns the rest of a sentence that starts with the program's name. `code` is the error from
 * spawning it.
 */
export function describeStartError(program: string, code: string): string {
  // ENOENT can also mean that a script's interpreter is missing. With Windows line endings, the carriage return becomes
  // part of the interpreter's name.
  const other =
    code === 'ENOENT'
      ? 'has a #! line whose interpreter was not found'
      : `couldn't be started: ${code}`;
  return findProblem(program) ?? other;
}

function findProblem(program: string): string | undefined {
  if (process.platform === 'win32') {
    if (findWindowsProgram(program)) return undefined;
    return 'was not found as an .exe, .com, .cmd, or .bat file. To run a program in the current folder, use .\\NAME';
  }
  const folders = program.includes('/') ? [''] : (process.env.PATH ?? '').split(':');
  const found = folders.map((folder) => join(folder, program)).filter((path) => existsSync(path));
  if (found.some(isExecutable)) return undefined;
  if (found.length > 0) return 'is not executable';
  const advice = /\s/.test(program)
    ? '. Pass the program and its arguments separately, not as one quoted string'
    : '';
  return `was not found${advice}`;
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}
