/** The simulator's main page, which plays a run automatically and lets you inject faults. */
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { Diagram } from './diagram.tsx';
import { Faults } from './faults.tsx';
import { RunFields } from './fields.tsx';
import { Figures } from './figures.tsx';
import { Findings } from './findings.tsx';
import { Panel } from './panel.tsx';
import {
  chooseRun,
  isPlaying,
  recording,
  sentence,
  startPlayback,
  state,
  stopAt,
} from './playback.ts';
import { Player } from './player.tsx';
import { Stage } from './stage.tsx';
import { taskError } from './start-task.ts';
import { findSystem } from './systems.ts';

export function Run(): JSX.Element {
  useEffect(startPlayback, []);
  return (
    <article class="run simulator">
      <h1 class="unseen">{findSystem(state.value.scenario).title}</h1>
      <RunFields state={state.value} chooseRun={chooseRun} />
      {taskError.value && <p role="alert">{taskError}</p>}
      <div class="theatre">
        <Caption />
        <Stage />
        <Panel />
        <Player />
      </div>
      <Diagram />
      <p class="faint">
        Time runs from left to right. A green bar means that the member thinks it holds the lock,
        and a thick line means that it's waiting. Thin lines are messages. A yellow background marks
        overlapping holders, and a dashed line marks a partition starting or healing.
      </p>
      <Faults />
      <Findings picture={recording.value} moveTo={stopAt} />
      <Figures scenario={state.value.scenario} />
    </article>
  );
}

/**
 * Screen readers announce the caption only while the run is stopped, because they couldn't keep up
 * with playback.
 */
function Caption(): JSX.Element {
  const { tone = '', text = '' } = sentence.value ?? {};
  return (
    <p class="sentence" data-tone={tone} aria-live={isPlaying.value ? 'off' : 'polite'}>
      {text}
    </p>
  );
}
