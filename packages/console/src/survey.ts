/** Polls the survey, which is a snapshot of the namespace's state, and exposes it as a signal. */
import { computed, signal } from '@preact/signals';
import type { HoldfastError } from '../../holdfast/src/model/errors.ts';
import type { Overview } from '../../holdfast/src/operator/console/protocol.ts';
import { about, read } from './api.ts';
import { now } from './clock.ts';
import { repeatUntilAborted } from './timers.ts';

/** A survey that is so late no longer counts as the present. */
const LATE_MS = 5_000;

export const survey = signal<(Overview & { readonly receivedMs: number }) | undefined>(undefined);
/** When the backend was read, by the clock of the browser. */
export const surveyedMs = computed(() =>
  survey.value ? survey.value.receivedMs - survey.value.ageMs : 0,
);
/** Why the last request failed. */
export const failure = signal<HoldfastError | undefined>(undefined);
export const isLive = computed(() => {
  const { receivedMs = 0, nextInMs = 0 } = survey.value ?? {};
  return !failure.value && now.value < receivedMs + nextInMs + LATE_MS;
});

/** Keeps `survey` current until `stop` aborts. */
export function pollSurvey(hasQueues: boolean, stop: AbortSignal): Promise<void> {
  const poll = async (): Promise<void> => {
    if (!about.peek()) about.value = await read('about', {}, stop);
    while (true) {
      const answer = await read('overview', hasQueues ? { queues: '' } : {}, stop);
      stop.throwIfAborted();
      survey.value = { ...answer, receivedMs: Date.now() };
      failure.value = undefined;
      await new Promise((resolve) => setTimeout(resolve, answer.nextInMs));
    }
  };
  return repeatUntilAborted(stop, poll, {
    onError: (error) => {
      failure.value = error;
    },
  });
}
