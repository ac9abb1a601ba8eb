/** Starts the programs in one copy of an example, as a user would from several terminals. */
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { freePort } from '#support/servers/daemon.ts';
import type { Context } from '../../../../../scripts/experiment.ts';
import { endProcess } from '../../../support/hosts.ts';
import type { PausePoint } from './pause.ts';
import { Program } from './program.ts';
import { formatKeyLine, formatLine } from './transcript.ts';

/** Every story's transcript highlights a pause and a rejected fencing token. */
const KEY_OUTPUT = /^is PAUSED|Stale fencing token/;

interface StartOptions {
  readonly env?: Readonly<Record<string, string>>;
  readonly pauseAt?: PausePoint;
  /** A command prefix that runs the program on another virtual host. */
  readonly within?: readonly string[];
  readonly isQuiet?: boolean;
  /** More lines of the program's output that the transcript highlights. */
  readonly highlight?: RegExp;
}

/** A program's name in the log, followed by its command. A string command is split at spaces. */
type Role = readonly [name: string, command: string | readonly string[], options?: StartOptions];

export class Application {
  /**
   * The environment for every program. It starts out nearly empty, so that an example can't inherit
   * the address of one of your real databases.
   */
  readonly env: Record<string, string>;
  readonly #context: Context;

  constructor(context: Context, commands: string) {
    this.#context = context;
    this.env = { PATH: `${commands}${delimiter}${process.env.PATH}`, HOME: context.scratch };
  }

  path(file: string): string {
    return join(this.#context.scratch, file);
  }

  read(file: string): string {
    return readFileSync(this.path(file), 'utf8').trim();
  }

  say(line: string, name = ''): void {
    this.#context.log(formatLine(name, line));
  }

  /** Like `say`, for a line that matters, such as a fault or what the resource contains. */
  highlight(line: string, name = ''): void {
    this.#context.log(formatKeyLine(name, line));
  }

  /** Sets the environment variable to a free port, and returns a local URL with that port. */
  async assignPort(variable: string): Promise<string> {
    this.env[variable] = String(await freePort());
    return `http://127.0.0.1:${this.env[variable]}`;
  }

  start(...[name, command, options = {}]: Role): Program {
    const { env, pauseAt, within = [], isQuiet, highlight } = options;
    const [file = '', ...rest] = typeof command === 'string' ? command.split(' ') : command;
    const node = [process.execPath, ...(pauseAt ? ['--import', './pause.ts'] : [])];
    const main = file.endsWith('.ts') ? [...node, file] : [file];
    const [program = '', ...args] = [...within, ...main, ...rest];
    const child = spawn(program, args, {
      cwd: this.#context.scratch,
      env: { ...this.env, ...env, PAUSE_AT: JSON.stringify(pauseAt) },
    });
    this.#context.cleanup(() => endProcess(child));
    return new Program(name, child, (line) => {
      if (KEY_OUTPUT.test(line) || highlight?.test(line)) this.highlight(line, name);
      else if (!isQuiet) this.say(line, name);
    });
  }

  /** Runs a program that must succeed, and returns its output. */
  run(...role: Role): Promise<string> {
    return this.start(...role).succeeded();
  }

  async serve(...role: Role): Promise<Program> {
    const program = this.start(...role);
    await program.printed(/listening on/);
    return program;
  }

  /**
   * Pauses the first program, runs the second one to completion, and then resumes the first.
   * Returns the output of both.
   */
  async overtake(
    pauseAt: PausePoint,
    [name, command, options]: Role,
    second: Role,
  ): Promise<[string, string]> {
    const first = this.start(name, command, { ...options, pauseAt });
    await first.paused();
    const output = await this.run(...second);
    await first.resume();
    return [await first.ended(), output];
  }
}

/**
 * Counts the writes that a resource rejected for a stale fencing token. Writes that the holder
 * stopped itself, because its deadline had passed, don't count.
 */
export function countStale(output: string): number {
  return (
    output.match(/Stale fencing token \d+: this resource has already seen token \d+/g)?.length ?? 0
  );
}
