/** Wraps a running example program. Stories can only observe its output. */
import type { ChildProcessWithoutNullStreams } from 'node:child_process';
import { createInterface } from 'node:readline';
import { eventually } from '#support/waiting.ts';

export const PATIENCE_MS = 60_000;

export class Program {
  readonly child: ChildProcessWithoutNullStreams;
  /** Everything the program printed to stdout, plus the message of any uncaught error. */
  output = '';
  readonly #name: string;
  readonly #say: (line: string) => void;
  #errors = '';
  #hasEnded = false;

  constructor(name: string, child: ChildProcessWithoutNullStreams, say: (line: string) => void) {
    this.child = child;
    this.#name = name;
    this.#say = say;
    createInterface({ input: child.stdout }).on('line', (line) => this.#record(line));
    const addError = (text: unknown): void => {
      this.#errors += text;
    };
    child.stderr.on('data', addError);
    child.stdin.on('error', addError);
    child.on('error', addError).once('close', (code) => {
      const message = /^\w*Error(?: \[\w+\])?: (.*)/m.exec(this.#errors)?.[1];
      if (code && message) this.#record(`fails: ${message}`);
      this.#hasEnded = true;
    });
  }

  /** Waits until the program has printed something that matches, to either stdout or stderr. */
  async printed(pattern: RegExp): Promise<RegExpExecArray> {
    const find = () => pattern.exec(this.output + this.#errors);
    await this.#until(() => this.#hasEnded || find() !== null, `print ${pattern}`);
    return find() ?? this.#fail(`print ${pattern}`);
  }

  /**
   * Waits for the program to pause, and returns the paused process's ID. That process may be a
   * child of the program.
   */
  async paused(): Promise<number> {
    return Number((await this.printed(/paused process (\d+)\n/))[1]);
  }

  async resume(): Promise<void> {
    this.#say('resumes');
    process.kill(await this.paused(), 'SIGCONT');
  }

  async ended(): Promise<string> {
    await this.#until(() => this.#hasEnded, 'end');
    return this.output;
  }

  async succeeded(): Promise<string> {
    await this.ended();
    return this.child.exitCode === 0 ? this.output : this.#fail('succeed');
  }

  async stop(): Promise<void> {
    this.child.kill('SIGTERM');
    await this.ended();
  }

  #record(line: string): void {
    if (!this.output.endsWith(`${line}\n`))
      this.#say(line.replace(/(?<=newer lock holder) \(.*\)(?=\. Acquire)/, ''));
    this.output += `${line}\n`;
  }

  #until(condition: () => boolean, action: string): Promise<void> {
    return eventually(condition, action, PATIENCE_MS).catch(() => this.#fail(action));
  }

  #fail(action: string): never {
    throw new Error(`${this.#name} did not ${action}:\n${this.output}${this.#errors}`);
  }
}
