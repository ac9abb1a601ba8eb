/** Simulates a run, and prepares everything that the page needs to play it back. */
import { listAppliedPurges } from '../../../simulator/src/scenarios/cdn.ts';
import { type Figure, measureRun } from '../../../simulator/src/scenarios/index.ts';
import { simulate } from '../../../simulator/src/simulate.ts';
import { narrate } from './narration.ts';
import { makePace, type Pace, type Stop } from './pace.ts';
import { drawTrace, type Picture } from './picture.ts';
import { type RunState, setupOf } from './run-state.ts';
import { findScene } from './scenes.ts';
import type { Sentence } from './sentence.ts';
import { findPatienceMs, recordStatus, type Status } from './statuses.ts';
import { findVariant } from './systems.ts';

export interface Recording extends Picture {
  /** What the scenario's metrics measured in this run. The verdict follows from these. */
  readonly figures: readonly Figure[];
  readonly sentences: readonly Sentence[];
  readonly pace: Pace;
  /**
   * The time where playback starts. It's the first healthy write, because by then the terms, votes,
   * and high-water mark all have values to show.
   */
  readonly opensAtMs: number;
  /** How long the other members wait before they replace an unresponsive holder. */
  readonly patienceMs: number;
}

export function record(state: RunState): Recording {
  const setup = setupOf(state);
  const { algorithm, members } = setup;
  const { untilMs, metrics } = findVariant(state.scenario, state.variant);
  const scene = findScene(state.scenario);
  const statuses = Array.from({ length: Math.min(members, scene.membersMax) }, (): Status[] => []);
  const outcome = simulate(setup, {
    untilMs,
    isTraced: true,
    inspect(host, atMs) {
      if (host.id < scene.membersMax) recordStatus(statuses[host.id]!, host, { algorithm, atMs });
    },
  });
  const purges = scene.view === 'caches' ? listAppliedPurges(outcome) : [];
  const picture = { ...drawTrace(outcome, setup, scene.membersMax), statuses, purges };
  const sentences = narrate(picture, scene);
  const busyMs = [
    ...picture.messages.flatMap(({ atMs, arrivesAtMs }) => [atMs, arrivesAtMs]),
    ...[...picture.writes, ...purges].map(({ atMs }) => atMs),
  ];
  const pace = makePace(listStops(sentences, picture), busyMs, picture.endMs);
  const opensAtMs = sentences.findLast(({ tone }) => tone === 'healthy')?.atMs ?? 0;
  const figures = measureRun(metrics, outcome, setup);
  return {
    ...picture,
    figures,
    sentences,
    pace,
    opensAtMs,
    patienceMs: findPatienceMs(statuses.flat()),
  };
}

/**
 * Lists the times that playback slows down for. A caption about a write gets its full reading time
 * before the next write arrives, so that the resource still shows what the caption describes.
 */
function listStops(sentences: readonly Sentence[], { writes }: Picture): Stop[] {
  return sentences.flatMap((sentence, i) => {
    if (sentence.write?.atMs !== sentence.atMs) return sentence;
    const next = writes.find(({ atMs }) => atMs > sentence.atMs);
    const isInterrupted = next && next.atMs < (sentences[i + 1]?.atMs ?? Number.POSITIVE_INFINITY);
    return isInterrupted ? [sentence, { atMs: next.atMs, readMs: 0 }] : sentence;
  });
}
