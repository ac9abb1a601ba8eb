/**
 * Names the steps of a worker process, and stops the process at a breakpoint. Each request to the database is a step, so
 * the experiments follow the library when its statements change.
 */
import { existsSync, readFileSync, unlinkSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Grant } from '../../../packages/holdfast/src/index.ts';
import { COMMIT, type Message, UNAWARE } from './messages.ts';

const KEEP_ALIVE = /^(--|do 0)/;
const ROLLBACK = /^(rollback|abortTransaction|killSessions)/;
const SILENCE_MS = 100;

export class Steps {
  readonly reached: string[] = [];
  /** The newest grant of the job's lock. */
  grant: Grant | undefined;
  readonly #breakpoints: string;
  readonly #counts = new Map<string, number>();
  #statements = 0;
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

  async waitForSilence(): Promise<void> {
    for (let seen = -1; seen < this.#statements; await pause(SILENCE_MS)) seen = this.#statements;
  }

  onStatement(text: string): void {
    this.#statements++;
    // A repeated transaction has the same steps again.
    if (ROLLBACK.test(text)) this.#counts.clear();
    else if (!KEEP_ALIVE.test(text))
      this.#reach(COMMIT.test(text) ? 'commit' : /\w+/.exec(text)![0]);
  }

  #reach(name: string): void {
    if (this.#phase === undefined) return;
    const count = (this.#counts.get(name) ?? 0) + 1;
    this.#counts.set(name, count);
    const step = `${this.#phase}: ${name}${count > 1 ? ` ${count}` : ''}`;
    this.reached.push(step);
    const breakpoint = claim(join(this.#breakpoints, step));
    if (breakpoint === undefined) return;
    if (breakpoint === UNAWARE) hideLoss(this.grant!);
    // The next breakpoint in this phase is meant for the successor.
    this.end();
    process.send!({ type: 'stopped' } satisfies Message);
    process.kill(process.pid, 'SIGSTOP');
  }
}

/** Makes a grant claim to be held until its release, so that only the database can refuse it. */
function hideLoss(grant: Grant): void {
  grant.claim.onChange = () => {};
  Object.defineProperty(grant, 'held', { get: () => !grant.endSignal.aborted });
}

/** Returns the content of the file to the one process that removes it. */
function claim(path: string): string | undefined {
  if (!existsSync(path)) return undefined;
  try {
    const content = readFileSync(path, 'utf8');
    unlinkSync(path);
    return content;
  } catch {
    return undefined;
  }
}
