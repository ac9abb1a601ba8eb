/** Polls the survey, which is a snapshot of the namespace's state, and exposes it as a signal. */
import { computed, signal } from '@preact/signals';
import type { HoldfastError } from '../../holdfast/src/model/errors.ts';
import type { Overview } from '../../holdfast/src/operator/console/protocol.ts';
import { about, read } from './api.ts';
import { now } from './clock.ts';
import { repeatUntilAborted } from './timers.ts';

/** If the next survey is overdue by this much, the console stops saying that it's live. */
const LATE_MS = 5_000;

export const survey = signal<(Overview & { readonly receivedMs: number }) | undefined>(undefined);
/** When the latest survey was taken, according to the browser's clock. */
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
      const response = await read('overview', hasQueues ? { queues: '' } : {}, stop);
      stop.throwIfAborted();
      survey.value = { ...response, receivedMs: Date.now() };
      failure.value = undefined;
      await new Promise((resolve) => setTimeout(resolve, response.nextInMs));
    }
  };
  return repeatUntilAborted(stop, poll, {
    onError: (error) => {
      failure.value = error;
    },
  });
}
