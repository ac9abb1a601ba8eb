/** Runs the stories, one at a time, and keeps the log of each story's latest run. */
import type { Report, Step, StoryId, StoryState } from './protocol.ts';
import { crashedWorker } from './stories/crashed-worker.ts';
import { orderingKey } from './stories/ordering-key.ts';
import { payment } from './stories/payment.ts';
import { staleWrite } from './stories/stale-write.ts';
import type { Stage, Story, StoryRun } from './stories/story.ts';

const STORIES = [staleWrite, crashedWorker, orderingKey, payment];
const TIMEOUT_MS = 60_000;

interface Run {
  readonly number: number;
  readonly steps: Step[];
  readonly controller: AbortController;
  status: StoryState['status'];
}

export class Tour {
  readonly #stage: Stage;
  readonly #runs = new Map<StoryId, Run>();

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  get stories(): StoryState[] {
    return STORIES.map(({ id, title, summary, buttons }) => {
      const { status = 'idle', steps = [] } = this.#runs.get(id) ?? {};
      return { id, title, summary, buttons: Object.keys(buttons), status, steps };
    });
  }

  /**
   * Starts the story that has this button, unless that story is unfinished or another one is
   * running.
   */
  press(button: string): void {
    const story = STORIES.find(({ buttons }) => Object.hasOwn(buttons, button));
    const isBlocked = this.stories.some(
      ({ id, status }) => status === 'running' || (id === story?.id && status !== 'idle'),
    );
    if (story && !isBlocked) void this.#play(story, story.buttons[button]!);
  }

  addStep({ story, step }: Extract<Report, { type: 'step' }>): void {
    this.#runs.get(story)?.steps.push(step);
  }

  /** Stops the running story, which could otherwise wait for a dead process until it times out. */
  interrupt(reason: string): void {
    for (const { status, controller } of this.#runs.values())
      if (status === 'running') controller.abort(new Error(reason));
  }

  async #play({ id }: Story, script: (run: StoryRun) => Promise<void>): Promise<void> {
    const number = (this.#runs.get(id)?.number ?? 0) + 1;
    const run: Run = { number, steps: [], controller: new AbortController(), status: 'running' };
    const { signal } = run.controller;
    this.#runs.set(id, run);
    const timeout = setTimeout(() => this.interrupt('It took more than a minute.'), TIMEOUT_MS);
    const say = (step: Step) => void run.steps.push(step);
    const waitForVisitor = () => {
      clearTimeout(timeout);
      run.status = 'waiting-for-visitor';
    };
    try {
      await script({ ...this.#stage, number, signal, say, waitForVisitor });
    } catch (error) {
      const { message } = signal.aborted ? signal.reason : error;
      say({ text: `This story couldn't finish. ${message}`, tone: 'bad' });
    } finally {
      clearTimeout(timeout);
      run.status = 'idle';
    }
  }
}
