/**
 * Finds a program on Windows, and builds its command line. A batch file, such as `npm.cmd`, runs in cmd.exe, which parses
 * the arguments again wherever the file uses them. No escaping is right for all those uses, so special characters are refused.
 */
import { lstatSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { invalidArgument } from '../../model/errors.ts';

const EXTENSIONS = ['.com', '.exe', '.bat', '.cmd'];
const SPECIAL = /["%!^&|<>\p{Cc}]/u;
/** A parenthesis ends a block of the batch file that uses the argument without its quotes. */
const PARENTHESIS = /[()]/;
const NEEDS_NO_QUOTES = /^[\w#$*+\-./:?@\\]+$/;
/** cmd.exe takes 8,191 characters. The batch file needs some of them for the line in which it passes the arguments on. */
const LINE_LENGTH_MAX = 7_000;

/** What `spawn` needs. */
export interface Invocation {
  readonly file: string;
  readonly args: readonly string[];
  readonly isVerbatim?: boolean;
}

/** Returns undefined if there is no such program. Errors: `invalid-argument` if a batch file cannot get the arguments. */
export function windowsInvocation([program = '', ...args]: readonly string[]):
  | Invocation
  | undefined {
  const file = findWindowsProgram(program);
  if (file === undefined) return undefined;
  if (!/\.(bat|cmd)$/i.test(file)) return { file, args };
  // cmd.exe would run the file in the folder of Windows instead.
  if (process.cwd().startsWith('\\\\')) fail(file, 'cannot start in a network folder');
  const line = [quotePath(file), ...args.map((arg, at) => quoteArgument(file, arg, at + 1))].join(
    ' ',
  );
  if (line.length > LINE_LENGTH_MAX) fail(file, `takes at most ${LINE_LENGTH_MAX} characters`);
  // `/d` skips the AutoRun commands of the registry, and `/s` removes only the outer quotes.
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
    // `stat` cannot follow the links to programs from the Microsoft Store.
    return !lstatSync(path).isDirectory();
  } catch {
    return false;
  }
}

function quotePath(file: string): string {
  ensureNoSpecialCharacters(file, file, 'its path');
  return `"${file}"`;
}

/** Errors name the position only, because an argument may be a secret. */
function quoteArgument(file: string, arg: string, position: number): string {
  if (NEEDS_NO_QUOTES.test(arg)) return arg;
  ensureNoSpecialCharacters(file, arg, `argument ${position}`);
  if (PARENTHESIS.test(arg)) fail(file, `may interpret a parenthesis in argument ${position}`);
  // Most programs read a backslash before the closing quote as an escape, but cmd.exe does not.
  if (arg.endsWith('\\')) fail(file, `may misread the last backslash of argument ${position}`);
  return `"${arg}"`;
}

function ensureNoSpecialCharacters(file: string, text: string, place: string): void {
  const [found] = SPECIAL.exec(text) ?? [];
  if (found) fail(file, `may interpret the ${JSON.stringify(found)} in ${place}`);
}

function fail(file: string, problem: string): never {
  const advice = 'change that, or start the program without its batch file, as in "node script.js"';
  throw invalidArgument(`${file} runs in cmd.exe, which ${problem}: ${advice}`);
}
