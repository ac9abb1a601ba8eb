/** One run of a story, from the click on its button to its verdict. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { RunState, Step, Verdict, Write } from './protocol.ts';
import type { Choices, ReadWrites, Stage, Story, StoryRun } from './stories/story.ts';

const TIMEOUT_MS = 60_000;
const REFRESH_MS = 200;

export class Run {
  readonly number: number;
  readonly #isProtected: boolean;
  readonly #controller = new AbortController();
  readonly #startedAtMs = Date.now();
  readonly #steps: Step[] = [];
  #updatedAtMs = this.#startedAtMs;
  #writes: readonly Write[] = [];
  #readWrites: ReadWrites = async () => [];
  #choices: Choices | undefined;
  #verdict: Verdict | undefined;

  constructor(number: number, isProtected: boolean) {
    this.number = number;
    this.#isProtected = isProtected;
  }

  get status(): RunState['status'] {
    if (this.#verdict) return 'finished';
    return this.#choices ? 'waiting-for-visitor' : 'running';
  }

  get state(): RunState {
    return {
      status: this.status,
      steps: this.#steps,
      writes: this.#writes,
      choices: Object.keys(this.#choices ?? {}),
      verdict: this.#verdict,
      startedAtMs: this.#startedAtMs,
      updatedAtMs: this.#updatedAtMs,
    };
  }

  async play(story: Story, stage: Stage): Promise<void> {
    const { signal } = this.#controller;
    const timeout = setTimeout(() => this.interrupt('It took more than a minute.'), TIMEOUT_MS);
    const run: StoryRun = {
      ...stage,
      number: this.number,
      isProtected: this.#isProtected,
      signal,
      say: (text, details) => this.addStep({ atMs: Date.now(), text, ...details }),
      showWrites: (read) => (this.#readWrites = read),
      ask: (question, choices) => {
        clearTimeout(timeout);
        run.say(question);
        this.#choices = choices;
      },
    };
    void this.#keepRefreshing();
    const verdict = await story.play(run).catch(
      (error): Verdict => ({
        outcome: 'unfinished',
        headline: "This story couldn't finish.",
        explanation: (signal.aborted ? signal.reason : error).message,
      }),
    );
    clearTimeout(timeout);
    this.#controller.abort(); // Stop anything that the story is still waiting for.
    await this.#refresh();
    [this.#verdict, this.#choices] = [verdict, undefined];
  }

  addStep(step: Step): void {
    if (this.status !== 'finished') this.#steps.push(step);
  }

  /** Takes the visitor's answer. If that fails, the visitor can answer again. */
  choose(choice: string): void {
    const choices = this.#choices;
    if (!choices || !Object.hasOwn(choices, choice)) return;
    this.#choices = undefined;
    choices[choice]!().catch(({ message }) => {
      this.addStep({ atMs: Date.now(), text: message });
      if (!this.#verdict) this.#choices = choices;
    });
  }

  /** Stops a running story, which could otherwise wait for a dead process until it times out. */
  interrupt(reason: string): void {
    if (this.status === 'running') this.#controller.abort(new Error(reason));
  }

  async #keepRefreshing(): Promise<void> {
    while (this.status !== 'finished') {
      await this.#refresh();
      await sleep(REFRESH_MS);
    }
  }

  async #refresh(): Promise<void> {
    // The read only fails if the database has died, which the page reports separately.
    const writes = await this.#readWrites().catch(() => this.#writes);
    if (this.status !== 'finished') [this.#writes, this.#updatedAtMs] = [writes, Date.now()];
  }
}
