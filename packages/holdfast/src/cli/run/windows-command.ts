/**
 * Finds a program on Windows and builds its command line. Batch files such as `npm.cmd` run in
 * cmd.exe, which parses the arguments again wherever the file uses them. No escaping is safe in all
 * of those places, so we reject special characters.
 */
import { lstatSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { invalidArgument } from '../../model/errors.ts';

const EXTENSIONS = ['.com', '.exe', '.bat', '.cmd'];
const SPECIAL = /["%!^&|<>\p{Cc}]/u;
/**
 * If the batch file uses an argument unquoted, a parenthesis in it can close the surrounding block.
 */
const PARENTHESIS = /[()]/;
const NEEDS_NO_QUOTES = /^[\w#$*+\-./:?@\\]+$/;
/**
 * cmd.exe allows 8,191 characters. This leaves room for the line in the batch file that forwards
 * the arguments.
 */
const LINE_LENGTH_MAX = 7_000;

/** What `spawn` needs. */
export interface Invocation {
  readonly file: string;
  readonly args: readonly string[];
  readonly isVerbatim?: boolean;
}

/**
 * Returns `undefined` if the program doesn't exist. Throws `invalid-argument` if the arguments
 * aren't safe to pass to a batch file.
 */
export function windowsInvocation([program = '', ...args]: readonly string[]):
  | Invocation
  | undefined {
  const file = findWindowsProgram(program);
  if (file === undefined) return undefined;
  if (!/\.(bat|cmd)$/i.test(file)) return { file, args };
  // cmd.exe doesn't support a UNC working directory, and would use the Windows directory instead.
  if (process.cwd().startsWith('\\\\')) fail(file, "can't start in a network folder");
  const line = [quotePath(file), ...args.map((arg, at) => quoteArgument(file, arg, at + 1))].join(
    ' ',
  );
  if (line.length > LINE_LENGTH_MAX)
    fail(file, `is limited to a command line of ${LINE_LENGTH_MAX} characters`);
  // `/d` skips the registry's AutoRun commands, and `/s` strips only the outer quotes.
  const flags = ['/d', '/e:on', '/v:off', '/s', '/c'];
  return { file: systemProgram('cmd.exe'), args: [...flags, `"${line}"`], isVerbatim: true };
}

/** Unlike Windows itself, this does not look for a bare name in the current directory. */
export function findWindowsProgram(program: string): string | undefined {
  const path = (process.env.PATH ?? '').replaceAll('"', '');
  const folders = /[\\/:]/.test(program) ? ['.'] : path.split(';').filter(Boolean);
  const hasExtension = EXTENSIONS.some((extension) => program.toLowerCase().endsWith(extension));
  const names = hasExtension ? [program] : EXTENSIONS.map((extension) => program + extension);
  return folders.flatMap((folder) => names.map((name) => resolve(folder, name))).find(isFile);
}

export function systemProgram(name: string): string {
  return join(process.env.SystemRoot ?? 'C:\\Windows', 'System32', name);
}

function isFile(path: string): boolean {
  try {
    // Use `lstat`, because `stat` can't follow the links to programs from the Microsoft Store.
    return !lstatSync(path).isDirectory();
  } catch {
    return false;
  }
}

function quotePath(file: string): string {
  ensureNoSpecialCharacters(file, file, 'its path');
  return `"${file}"`;
}

/** Errors only mention the argument's position, because its value may be a secret. */
function quoteArgument(file: string, arg: string, position: number): string {
  if (NEEDS_NO_QUOTES.test(arg)) return arg;
  ensureNoSpecialCharacters(file, arg, `argument ${position}`);
  if (PARENTHESIS.test(arg)) fail(file, `may interpret a parenthesis in argument ${position}`);
  // Most programs read a backslash before the closing quote as an escape, but cmd.exe does not.
  if (arg.endsWith('\\')) fail(file, `may misread the trailing backslash in argument ${position}`);
  return `"${arg}"`;
}

function ensureNoSpecialCharacters(file: string, text: string, place: string): void {
  const [found] = SPECIAL.exec(text) ?? [];
  if (found) fail(file, `may interpret the ${JSON.stringify(found)} in ${place}`);
}

function fail(file: string, problem: string): never {
  const advice =
    'Adjust the command, or run the program without its batch file, as in "node script.js".';
  throw invalidArgument(`${file} runs in cmd.exe, which ${problem}. ${advice}`);
}
