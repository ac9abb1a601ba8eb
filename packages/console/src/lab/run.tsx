/** A run as a map and a space-time diagram: the reader chooses it, plays it, and breaks it by hand. */
import { batch, computed, effect, signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { ChoiceFields } from './choice-fields.tsx';
import { findChoice } from './choices.ts';
import { Diagram } from './diagram.tsx';
import { formatMs, roundUp } from './draw.ts';
import { Faults } from './faults.tsx';
import { Figures } from './figures.tsx';
import { Findings } from './findings.tsx';
import type { Picture } from './picture.ts';
import { correct, formatRun, parseRun, type RunState, scenarioOf } from './run-state.ts';
import { startTask, taskError } from './start-task.ts';
import { WorldMap } from './world-map.tsx';

const state = signal(parseRun(new URLSearchParams()).state);
/** `undefined` until the reader moves through the time. */
const chosenMs = signal<number | undefined>(undefined);
const isPlaying = signal(false);
const picture = signal<Picture | undefined>(undefined);

const endMs = computed(() => findChoice(state.value.setting, state.value.choice).untilMs);

const MESSAGES_IN_VIEW = 60;
const spanMs = computed(() => {
  const messages = picture.value?.messages.length || 1;
  const wantedMs = state.value.spanMs || roundUp((MESSAGES_IN_VIEW * endMs.value) / messages);
  return Math.max(endMs.value / 1e6, Math.min(wantedMs, endMs.value));
});
/** A setting with a partition opens just after it. */
const openingMs = computed(() => {
  const { faults } = scenarioOf({ ...state.value, faults: [] });
  const splitMs = faults?.find(({ type }) => type === 'partition')?.atMs ?? 0;
  return Math.min(splitMs + spanMs.value / 2, endMs.value);
});
const nowMs = computed(() => chosenMs.value ?? openingMs.value);

const typedMs = signal<number | undefined>(undefined);
const forMs = computed(() => typedMs.value ?? roundUp(endMs.value / 10));

function moveTo(ms: number): void {
  chosenMs.value = Math.max(0, Math.min(ms, endMs.value));
}

function change(changes: Partial<RunState>): void {
  // A fault changes the number of messages, which would move the opening time.
  if (changes.faults) chosenMs.value = nowMs.value;
  state.value = correct({ ...state.value, ...changes });
}

/** Another run begins without the faults that were made in this one. */
function chooseRun(changes: Partial<RunState>): void {
  batch(() => {
    change({ faults: [], selected: [], spanMs: 0, ...changes });
    chosenMs.value = undefined;
    picture.value = undefined;
  });
}

function readAddress(): void {
  const [path, query] = location.hash.split('?');
  if (path !== '#/run') return;
  const read = parseRun(new URLSearchParams(query));
  batch(() => {
    state.value = read.state;
    chosenMs.value = read.atMs;
    picture.value = undefined;
  });
}

/** Browsers allow only some changes of the address in a second. */
const ADDRESS_DELAY_MS = 250;

function writeAddress(): () => void {
  const address = formatRun(state.value, chosenMs.value);
  const write = (): void => {
    // A link to another page changes the address before this page learns of it.
    if (location.hash.startsWith('#/run')) history.replaceState(null, '', address);
  };
  const timer = setTimeout(write, ADDRESS_DELAY_MS);
  return () => clearTimeout(timer);
}

/** Changes when the run does, and not with its view. */
const simulated = computed(() => formatRun({ ...state.value, selected: [], spanMs: 0 }, undefined));

function simulate(): () => void {
  simulated.value;
  return startTask('run', state.peek(), (result) => {
    picture.value = result;
  });
}

/** In which playing passes one width of the diagram. */
const WINDOW_PLAYED_MS = 8_000;

function play(): (() => void) | undefined {
  if (!isPlaying.value) return undefined;
  let lastMs = performance.now();
  const advance = (atMs: number): void => {
    const passedMs = Math.max(0, atMs - lastMs);
    lastMs = atMs;
    moveTo(nowMs.peek() + (passedMs * spanMs.peek()) / WINDOW_PLAYED_MS);
    if (nowMs.peek() >= endMs.peek()) isPlaying.value = false;
    else frame = requestAnimationFrame(advance);
  };
  let frame = requestAnimationFrame(advance);
  return () => cancelAnimationFrame(frame);
}

export function Run(): JSX.Element {
  useEffect(() => {
    readAddress();
    addEventListener('hashchange', readAddress);
    const stops = [simulate, writeAddress, play].map((part) => effect(part));
    return () => {
      removeEventListener('hashchange', readAddress);
      for (const stop of stops) stop();
    };
  }, []);
  return (
    <article class="run">
      <ChoiceFields state={state.value} chooseRun={chooseRun} />
      {taskError.value && <p role="alert">{taskError}</p>}
      <WorldMap {...{ picture, nowMs, spanMs, forMs, change }} state={state.value} />
      <Player />
      <Diagram {...{ picture, nowMs, spanMs, change }} state={state.value} />
      <p class="faint">
        Bar: the member believes that it holds the lock. Line: it waits. Stripes: it is paused.
        Coloured background: several members believe that they hold the lock. Below: the writes that
        reach the resource.
      </p>
      <Faults {...{ picture, nowMs, forMs, typedMs, change }} state={state.value} />
      <Findings picture={picture.value} moveTo={moveTo} />
      <Figures setting={state.value.setting} />
    </article>
  );
}

function Player(): JSX.Element {
  const zoom = (factor: number): void => {
    change({ spanMs: Math.min(endMs.value, roundUp(spanMs.value * factor)) });
  };
  return (
    <div class="tools">
      <button
        type="button"
        class="primary"
        onClick={() => {
          if (nowMs.value >= endMs.value) moveTo(0);
          isPlaying.value = !isPlaying.value;
        }}
      >
        {isPlaying.value ? '❚❚ Stop' : '▶ Play'}
      </button>
      <input
        type="range"
        class="scrubber"
        aria-label="Time"
        aria-valuetext={formatMs(Math.round(nowMs.value))}
        min="0"
        max={endMs}
        step={spanMs.value / 100}
        value={nowMs}
        onInput={({ currentTarget }) => moveTo(currentTarget.valueAsNumber)}
      />
      <output class="time">{formatMs(+nowMs.value.toPrecision(4))}</output>
      <button type="button" aria-label="Show more time" onClick={() => zoom(2)}>
        −
      </button>
      <button type="button" aria-label="Show less time" onClick={() => zoom(0.4)}>
        +
      </button>
    </div>
  );
}
