/**
 * Names the steps of a worker process, and stops the process at a breakpoint. Each request to the database is a step, so
 * the experiments follow the library when its statements change.
 */
import { existsSync, unlinkSync } from 'node:fs';
import { join } from 'node:path';
import { COMMIT, type Message } from './messages.ts';

/** Keep-alives and rollbacks come at no fixed step. */
const IRREGULAR = /^(--|do 0|rollback|abortTransaction|killSessions)/;

export class Steps {
  readonly reached: string[] = [];
  readonly #breakpoints: string;
  readonly #counts = new Map<string, number>();
  #phase: string | undefined;

  constructor(breakpoints: string) {
    this.#breakpoints = breakpoints;
  }

  /** Starts a phase, whose beginning is its first step. */
  begin(phase: string): void {
    this.#phase = phase;
    this.#counts.clear();
    this.#reach('start');
  }

  /** Ignores all requests until the next phase. */
  end(): void {
    this.#phase = undefined;
  }

  onStatement(text: string): void {
    if (!IRREGULAR.test(text)) this.#reach(COMMIT.test(text) ? 'commit' : /\w+/.exec(text)![0]);
  }

  #reach(name: string): void {
    if (this.#phase === undefined) return;
    const count = (this.#counts.get(name) ?? 0) + 1;
    this.#counts.set(name, count);
    const step = `${this.#phase}: ${name}${count > 1 ? ` ${count}` : ''}`;
    this.reached.push(step);
    if (!claim(join(this.#breakpoints, step))) return;
    // The next breakpoint in this phase is meant for the successor.
    this.end();
    process.send!({ type: 'stopped' } satisfies Message);
    process.kill(process.pid, 'SIGSTOP');
  }
}

/** Only one process can remove the file. */
function claim(path: string): boolean {
  if (!existsSync(path)) return false;
  try {
    unlinkSync(path);
    return true;
  } catch {
    return false;
  }
}
