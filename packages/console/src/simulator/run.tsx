/** The first page: a run that plays by itself, and that the reader can change and break by hand. */
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { Diagram } from './diagram.tsx';
import { Faults } from './faults.tsx';
import { RunFields } from './fields.tsx';
import { Figures } from './figures.tsx';
import { Findings } from './findings.tsx';
import { Ledger } from './ledger.tsx';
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

export function Run(): JSX.Element {
  useEffect(startPlayback, []);
  return (
    <article class="run simulator">
      <h1 class="unseen">Simulator</h1>
      <RunFields state={state.value} chooseRun={chooseRun} />
      {taskError.value && <p role="alert">{taskError}</p>}
      <div class="theatre">
        <Caption />
        <Stage />
        <Ledger />
        <Player />
      </div>
      <Diagram />
      <p class="faint">
        Time runs to the right. Green bar: the member believes that it holds the lock. Thick line:
        it waits. Thin lines: messages. Yellow background: several members believe that they hold
        the lock. Dashed line: the network splits or is repaired.
      </p>
      <Faults />
      <Findings picture={recording.value} moveTo={stopAt} />
      <Figures scenario={state.value.scenario} />
    </article>
  );
}

/** A screen reader tells the sentence only while the run stands still, because it could not keep up with a run that plays. */
function Caption(): JSX.Element {
  const { tone = '', text = '' } = sentence.value ?? {};
  return (
    <p class="sentence" data-tone={tone} aria-live={isPlaying.value ? 'off' : 'polite'}>
      {text}
    </p>
  );
}
