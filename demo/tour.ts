/** Runs the stories, one at a time, and keeps each story's latest run. */
import type { Report, StoryId, StoryState } from './protocol.ts';
import { Run } from './run.ts';
import { billing } from './stories/billing.ts';
import { checkout } from './stories/checkout.ts';
import { cutOffLeader } from './stories/cut-off-leader.ts';
import { staleWrite } from './stories/stale-write.ts';
import type { Stage, Story } from './stories/story.ts';

const STORIES = [staleWrite, cutOffLeader, billing, checkout];

export class Tour {
  readonly #stage: Stage;
  readonly #runs = new Map<StoryId, Run>();

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  get stories(): StoryState[] {
    return STORIES.map(({ play, ...outline }) => ({
      ...outline,
      canStart: this.#canStart(outline.id),
      run: this.#runs.get(outline.id)?.state,
    }));
  }

  /** Starts the story that has this button, or passes the visitor's answer to the story that asked. */
  press(button: string): void {
    for (const run of this.#runs.values()) run.choose(button);
    const story = STORIES.find((one) => [one.button, one.unprotectedButton].includes(button));
    if (story && this.#canStart(story.id)) void this.#play(story, button === story.button);
  }

  addStep({ story, step }: Extract<Report, { type: 'step' }>): void {
    this.#runs.get(story)?.addStep(step);
  }

  interrupt(reason: string): void {
    for (const run of this.#runs.values()) run.interrupt(reason);
  }

  #canStart(id: StoryId): boolean {
    const { database, workers } = this.#stage;
    return (
      [database, ...workers].every(({ state }) => state.status === 'running') &&
      this.#runs.values().every(({ status }) => status !== 'running') &&
      this.#runs.get(id)?.status !== 'waiting-for-visitor'
    );
  }

  async #play(story: Story, isProtected: boolean): Promise<void> {
    const run = new Run((this.#runs.get(story.id)?.number ?? 0) + 1, isProtected);
    this.#runs.set(story.id, run);
    if (isProtected) return await run.play(story, this.#stage);
    for (const worker of this.#stage.workers) worker.send({ type: 'unprotect', story: story.id });
    await run.play(story, this.#stage);
    for (const worker of this.#stage.workers) worker.send({ type: 'unprotect' });
  }
}
