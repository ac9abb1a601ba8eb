/** Simulates a run, and prepares all that the page needs to play it. */
import { simulate } from '../../../simulator/src/simulate.ts';
import { narrate, type Sentence } from './narration.ts';
import { makePace, type Pace, type Stop } from './pace.ts';
import { drawTrace, MEMBERS_MAX, type Picture } from './picture.ts';
import { type RunState, setupOf } from './run-state.ts';
import { findScene } from './scenes.ts';
import { findPatienceMs, recordStatus, type Status } from './statuses.ts';
import { findVariant } from './systems.ts';

export interface Recording extends Picture {
  readonly sentences: readonly Sentence[];
  readonly pace: Pace;
  /** The page opens at the first write of a healthy group, when terms, votes and the mark have values. */
  readonly opensAtMs: number;
  /** After so long, the others replace a silent holder. */
  readonly patienceMs: number;
}

export function record(state: RunState): Recording {
  const setup = setupOf(state);
  const { algorithm, members } = setup;
  const statuses = Array.from({ length: Math.min(members, MEMBERS_MAX) }, (): Status[] => []);
  const outcome = simulate(setup, {
    untilMs: findVariant(state.scenario, state.variant).untilMs,
    isTraced: true,
    inspect(host, atMs) {
      if (host.id < MEMBERS_MAX) recordStatus(statuses[host.id]!, host, { algorithm, atMs });
    },
  });
  const picture = { ...drawTrace(outcome, setup), statuses };
  const sentences = narrate(picture, findScene(state.scenario));
  const busyMs = [
    ...picture.messages.flatMap(({ atMs, arrivesAtMs }) => [atMs, arrivesAtMs]),
    ...picture.writes.map(({ atMs }) => atMs),
  ];
  const pace = makePace(listStops(sentences, picture), busyMs, picture.endMs);
  const opensAtMs = sentences.findLast(({ tone }) => tone === 'healthy')?.atMs ?? 0;
  return { ...picture, sentences, pace, opensAtMs, patienceMs: findPatienceMs(statuses.flat()) };
}

/** The time to read a verdict passes before the next write arrives, so that the resource still shows what the sentence says. */
function listStops(sentences: readonly Sentence[], { writes }: Picture): Stop[] {
  return sentences.flatMap((sentence, i) => {
    if (sentence.write?.atMs !== sentence.atMs) return sentence;
    const next = writes.find(({ atMs }) => atMs > sentence.atMs);
    const isInterrupted = next && next.atMs < (sentences[i + 1]?.atMs ?? Number.POSITIVE_INFINITY);
    return isInterrupted ? [sentence, { atMs: next.atMs, readMs: 0 }] : sentence;
  });
}
