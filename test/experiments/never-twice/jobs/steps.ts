/**
 * Labels a worker's steps, and pauses the worker at its breakpoint. Every database request counts
 * as a step, so the proofs adapt when the library's statements change.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { setTimeout as pause } from 'node:timers/promises';
import { type Breakpoint, tell } from './messages.ts';

/**
 * Keep-alives and clock queries don't count as steps, because they depend on timing and don't
 * happen in every run.
 */
const OCCASIONAL = /^(--|do 0|hello|select .*(utc_timestamp|strftime))/;
const COMMIT = /\bcommit(Transaction)?\b/;
const WRITE = /\b(insert|update|delete)\b/;
const TAKE = /\bupdate (\S*jobs|\(select)/;
/**
 * Schema setup doesn't count as a step. The text of SQLite's triggers would be mistaken for
 * updates.
 */
const SETUP = /^\s*create /;
const IDLE_MS = 3_000;
const SILENCE_MS = 100;

export class Steps {
  readonly reached: string[] = [];
  /** Tracks each job's phase. The worker's polls and renewals run outside this context. */
  readonly #context = new AsyncLocalStorage<{ phase: string | undefined }>();
  readonly #counts = new Map<string, number>();
  readonly #breakpoint: Breakpoint | undefined;
  #firstTake: 'ahead' | 'running' | 'over' = 'ahead';
  /** The phase of the whole process, which takes precedence over the async context. */
  #phase: string | undefined;
  #phasesAhead: string[] = [];
  #isInTransaction = false;
  #requests = 0;
  #nextRequest: RegExp | undefined;
  #next: { readonly name: string; readonly timer: NodeJS.Timeout } | undefined;

  constructor(breakpoint: Breakpoint | undefined) {
    this.#breakpoint = breakpoint;
  }

  /** Runs the callback as a named phase, whose start and end count as steps too. */
  run<T>(phase: string, callback: () => Promise<T>): Promise<T> {
    this.#firstTake = 'over';
    const context: { phase: string | undefined } = { phase };
    return this.#context.run(context, async () => {
      try {
        this.#reach(phase, 'start');
        const result = await callback();
        this.#reach(context.phase, 'end');
        return result;
      } finally {
        context.phase = undefined;
      }
    });
  }

  /** Switches to another phase. It only has an effect inside `run`. */
  begin(phase: string): void {
    const context = this.#context.getStore();
    if (context?.phase === undefined) return;
    context.phase = phase;
    this.#reach(phase, 'start');
  }

  /**
   * Moves the whole process to a phase. The library handles a failure outside the async context of
   * the job's handler, so `run` can't label those requests.
   */
  enter(phase: string): void {
    this.#phase = phase;
    this.#reach(phase, 'start');
  }

  /**
   * From now on, each update of the jobs table moves the whole process to the next of these phases.
   */
  expectUpdates(phases: readonly string[]): void {
    this.#phasesAhead = [...phases];
  }

  /** Pauses the process when any of its jobs reaches this step, or after `IDLE_MS` if none does. */
  stopAtNext(name: string): void {
    this.#next = { name, timer: setTimeout(() => this.#stop(), IDLE_MS) };
  }

  /**
   * Pauses the process before the next matching request, even if the library sends it in the
   * background.
   */
  stopAtRequest(pattern: RegExp): void {
    this.#nextRequest = pattern;
  }

  async waitForSilence(): Promise<void> {
    for (let seen = -1; seen < this.#requests; await pause(SILENCE_MS)) seen = this.#requests;
  }

  onRequest(request: string): void {
    if (SETUP.test(request)) return;
    // On PostgreSQL, the update that claims jobs runs inside a stored routine called with "take
    // jobs".
    const text = request.replace('take jobs', 'update jobs');
    this.#requests++;
    if (this.#nextRequest?.test(text)) this.#stop();
    if (this.#firstTake === 'ahead' && TAKE.test(text)) this.#firstTake = 'running';
    if (TAKE.test(text)) this.#phase = this.#phasesAhead.shift() ?? this.#phase;
    const phase = this.#findPhase(text);
    if (!OCCASIONAL.test(text))
      this.#reach(phase, (COMMIT.exec(text) ?? WRITE.exec(text) ?? /\w+/.exec(text)!)[0]);
    if (/^(begin|commit|rollback$)/.test(text)) this.#isInTransaction = text.startsWith('begin');
  }

  #findPhase(text: string): string | undefined {
    if (this.#phase) return this.#phase;
    if (this.#firstTake === 'running') return 'take';
    return this.#context.getStore()?.phase ?? findGroupPhase(text);
  }

  #reach(phase: string | undefined, request: string): void {
    if (phase === undefined) return;
    const name = `${phase}: ${request}`;
    const count = (this.#counts.get(name) ?? 0) + 1;
    this.#counts.set(name, count);
    const step = count > 1 ? `${name} ${count}` : name;
    this.reached.push(step);
    if (step === this.#breakpoint?.step || name === this.#next?.name) this.#stop();
  }

  #stop(): void {
    clearTimeout(this.#next?.timer);
    this.#next = undefined;
    this.#nextRequest = undefined;
    const stoppedAtMs = performance.now();
    tell({ type: 'stopped', isInTransaction: this.#isInTransaction });
    process.kill(process.pid, 'SIGSTOP');
    if (this.#breakpoint?.stopsClocks) turnClocksBack(performance.now() - stoppedAtMs);
  }
}

/**
 * Infers an effect's phase from the text of a group commit, which runs outside its callers' async
 * contexts.
 */
function findGroupPhase(text: string): string | undefined {
  if (!/"action":"\w+ effects"/.test(text)) return undefined;
  return text.includes('"state":"called"') ? 'intent' : 'response';
}

function turnClocksBack(ms: number): void {
  const [now, uptime, wall] = [performance.now.bind(performance), os.uptime, Date.now];
  performance.now = () => now() - ms;
  os.uptime = () => uptime() - ms / 1_000;
  Date.now = () => wall() - Math.floor(ms);
  syncBuiltinESMExports();
}
