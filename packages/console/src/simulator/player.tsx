/** The playback controls: play and stop, the time slider, speed, and zoom. */
import type { JSX } from 'preact';
import { Select } from './fields.tsx';
import {
  change,
  endMs,
  isPlaying,
  nowMs,
  playFrom,
  recording,
  spanMs,
  speed,
  stopAt,
} from './playback.ts';
import { formatRunningMs, roundUpMs } from './words.ts';

const SPEEDS = [0.25, 0.5, 1, 2, 4, 16];

function zoom(factor: number): void {
  change({ spanMs: Math.min(endMs.value, roundUpMs(spanMs.value * factor)) });
}

function stepBack(): void {
  stopAt(recording.value?.sentences.findLast(({ atMs }) => atMs < nowMs.value)?.atMs ?? 0);
}

function stepOn(): void {
  stopAt(recording.value?.sentences.find(({ atMs }) => atMs > nowMs.value)?.atMs ?? endMs.value);
}

function Icon({ path }: { readonly path: string }): JSX.Element {
  return (
    <svg viewBox="0 0 16 16" aria-hidden="true">
      <path d={path} />
    </svg>
  );
}

export function Player(): JSX.Element {
  return (
    <div class="tools player">
      <button
        type="button"
        class="primary"
        onClick={() => (isPlaying.value ? stopAt : playFrom)(nowMs.value)}
      >
        <Icon path={isPlaying.value ? 'M3 2h4v12H3zM9 2h4v12H9z' : 'M3 2l11 6-11 6z'} />
        {isPlaying.value ? 'Stop' : 'Play'}
      </button>
      <button type="button" aria-label="Previous event" title="Previous event" onClick={stepBack}>
        <Icon path="M2 3h2v10H2zM14 3v10L5 8z" />
      </button>
      <button type="button" aria-label="Next event" title="Next event" onClick={stepOn}>
        <Icon path="M12 3h2v10h-2zM2 3v10l9-5z" />
      </button>
      <Slider />
      <Select
        label="Speed"
        value={`${speed.value}`}
        options={SPEEDS.map((factor) => [`${factor}`, `${factor}×`])}
        onChoose={(factor) => {
          speed.value = Number(factor);
        }}
      />
      <button
        type="button"
        aria-label="Show more time"
        title="Show more time"
        onClick={() => zoom(2)}
      >
        <Icon path="M2 7h12v2H2z" />
      </button>
      <button
        type="button"
        aria-label="Show less time"
        title="Show less time"
        onClick={() => zoom(0.4)}
      >
        <Icon path="M2 7h12v2H2zM7 2v12h2V9H7V7h2V2z" />
      </button>
    </div>
  );
}

function Slider(): JSX.Element {
  const time = formatRunningMs(nowMs.value, Math.max(nowMs.value, spanMs.value));
  return (
    <>
      <input
        type="range"
        class="scrubber"
        aria-label="Time"
        aria-valuetext={time}
        min="0"
        max={endMs.value}
        step={spanMs.value / 500}
        value={nowMs.value}
        onInput={({ currentTarget }) => stopAt(currentTarget.valueAsNumber)}
      />
      <span class="time">{time}</span>
    </>
  );
}
