/** Holds the current run and playback position. Only the functions in this file change them. */
import { batch, computed, effect, signal } from '@preact/signals';
import type { Fault } from '../../../simulator/src/world/setup.ts';
import { toPlayed, toSimulated } from './pace.ts';
import type { Period } from './picture.ts';
import type { Recording } from './recording.ts';
import { correct, formatRun, parseRun, type RunState } from './run-state.ts';
import { findScene } from './scenes.ts';
import { findLatest } from './search.ts';
import { startTask } from './start-task.ts';
import { findVariant } from './systems.ts';
import { roundUpMs } from './words.ts';

export const state = signal(parseRun(new URLSearchParams()).state);
export const recording = signal<Recording | undefined>(undefined);
export const scene = computed(() => findScene(state.value.scenario));
export const endMs = computed(() => findVariant(state.value.scenario, state.value.variant).untilMs);

/** `stopped` means that the reader has chosen the moment, so the address keeps it. */
const mode = signal<'playing' | 'stopped' | 'ended'>('playing');
export const isPlaying = computed(() => mode.value === 'playing');
export const speed = signal(1);

const calm = matchMedia('(prefers-reduced-motion: reduce)');
/** Whether the reader wants no motion. Then a run plays as one still picture for each sentence. */
export const isCalm = signal(calm.matches);
calm.addEventListener('change', () => {
  isCalm.value = calm.matches;
});

/** `undefined` until the run has left its opening. */
const movedMs = signal<number | undefined>(undefined);
const positionMs = computed(() => movedMs.value ?? recording.value?.opensAtMs ?? 0);
export const sentence = computed(() =>
  findLatest(recording.value?.sentences ?? [], positionMs.value),
);
export const nowMs = computed(() =>
  isCalm.value && isPlaying.value ? (sentence.value?.atMs ?? 0) : positionMs.value,
);

const holds = computed(
  () => recording.value?.periods.filter(({ state }) => state === 'holds') ?? [],
);
/** The present hold, the latest of several, or the next one if the lock is free. */
export const hold = computed(() => {
  const atMs = nowMs.value;
  const isPresent = ({ fromMs, toMs }: Period): boolean => fromMs <= atMs && atMs < toMs;
  return holds.value.findLast(isPresent) ?? holds.value.find(({ fromMs }) => fromMs > atMs);
});
export const holder = computed(() =>
  hold.value && hold.value.fromMs <= nowMs.value ? hold.value.member : undefined,
);

/** The diagram shows about as much time as playing passes in this time, and at most so many messages. */
const WINDOW = { playedMs: 18_000, messages: 600 };
export const spanMs = computed(() => {
  const { pace, messages } = recording.value ?? { pace: [[0, 0]], messages: [] };
  const share = Math.min(
    WINDOW.playedMs / (toPlayed(pace, endMs.value) || 1),
    WINDOW.messages / (messages.length || 1),
  );
  const wantedMs = state.value.spanMs || roundUpMs(share * endMs.value);
  return Math.max(endMs.value / 1e6, Math.min(wantedMs, endMs.value));
});

export const typedMs = signal<number | undefined>(undefined);
/** How long a pause or a delay lasts. By default it is long enough for a takeover, if the run has time for one. */
export const forMs = computed(() => {
  const takeoverMs = Math.min(1.5 * (recording.value?.patienceMs ?? 0), endMs.value / 3);
  return typedMs.value ?? roundUpMs(Math.max(endMs.value / 10, takeoverMs));
});

export function stopAt(ms: number): void {
  batch(() => {
    movedMs.value = Math.max(0, Math.min(ms, endMs.value));
    mode.value = 'stopped';
  });
}

export function playFrom(ms: number): void {
  batch(() => {
    movedMs.value = ms < endMs.value ? ms : 0;
    mode.value = 'playing';
  });
}

export function change(changes: Partial<RunState>): void {
  state.value = correct({ ...state.value, ...changes });
}

type WithoutTime<Each> = Each extends unknown ? Omit<Each, 'atMs'> : never;
export type NewFault = WithoutTime<Fault>;

/** Adds faults at the time shown. */
export function strike(faults: readonly NewFault[]): void {
  // The time is rounded up, so that the fault does not come before an event that is already shown.
  const atMs = Math.ceil(nowMs.value * 1_000) / 1_000;
  batch(() => {
    movedMs.value = atMs;
    change({ faults: [...state.value.faults, ...faults.map((fault) => ({ atMs, ...fault }))] });
  });
}

export function pauseHolder(): void {
  const { member, fromMs } = hold.value!;
  batch(() => {
    stopAt(Math.max(nowMs.value, fromMs));
    strike([{ type: 'pause', member, forMs: forMs.value, clock: 'runs' }]);
    mode.value = 'playing';
  });
}

/** Adds or removes the guard, and replays the latest stale write, or the first one if none has happened yet. */
export function setGuard(isGuarded: boolean): void {
  const late = recording.value?.sentences.filter(({ tone }) => tone === 'late') ?? [];
  const replayed = findLatest(late, nowMs.value) ?? late[0];
  batch(() => {
    change({ isGuarded });
    if (replayed) playFrom(replayed.atMs);
  });
}

function open(next: RunState, atMs: number | undefined): void {
  batch(() => {
    state.value = next;
    recording.value = undefined;
    movedMs.value = atMs;
    mode.value = atMs === undefined ? 'playing' : 'stopped';
    openings.value++;
  });
}

/** Another run begins without the faults that were made in this one. */
export function chooseRun(changes: Partial<RunState>): void {
  open(correct({ ...state.value, faults: [], selected: [], spanMs: 0, ...changes }), undefined);
}

/** The page also opens without a route. */
const isShown = (): boolean => /^(#\/?(run.*)?)?$/.test(location.hash);

function readAddress(): void {
  if (!isShown()) return;
  const read = parseRun(new URLSearchParams(location.hash.split('?')[1]));
  open(read.state, read.atMs);
}

/** Browsers allow only some changes of the address in a second. */
const ADDRESS_DELAY_MS = 250;

function writeAddress(): () => void {
  const address = formatRun(state.value, mode.value === 'stopped' ? movedMs.value : undefined);
  const write = (): void => {
    // A link to another page changes the address before this page learns of it.
    if (isShown()) history.replaceState(null, '', address);
  };
  const timer = setTimeout(write, ADDRESS_DELAY_MS);
  return () => clearTimeout(timer);
}

/** Counts the openings, because opening the same run again also needs a recording. */
const openings = signal(0);
/** Changes when the run does, and not with its view. */
const simulated = computed(() => formatRun({ ...state.value, selected: [], spanMs: 0 }, undefined));
/** Playback waits for the simulation, so that the reader sees a new fault from the start. */
const isSimulating = signal(false);

function simulate(): () => void {
  simulated.value;
  openings.value;
  isSimulating.value = true;
  return startTask('run', state.peek(), (result) => {
    batch(() => {
      recording.value = result;
      isSimulating.value = false;
    });
  });
}

/** Hidden tabs don't get animation frames, and playback shouldn't jump when the tab returns. */
const FRAME_MS_MAX = 250;

function play(): (() => void) | undefined {
  if (!isPlaying.value || isSimulating.value || !recording.value) return undefined;
  const { pace } = recording.value;
  let lastMs = performance.now();
  const advance = (atMs: number): void => {
    const passedMs = Math.min(FRAME_MS_MAX, atMs - lastMs) * speed.peek();
    lastMs = atMs;
    frame = requestAnimationFrame(advance);
    if (passedMs <= 0) return;
    movedMs.value = toSimulated(pace, toPlayed(pace, positionMs.peek()) + passedMs);
    if (positionMs.peek() >= endMs.peek()) mode.value = 'ended';
  };
  let frame = requestAnimationFrame(advance);
  return () => cancelAnimationFrame(frame);
}

/** Opens the run of the address. Returns a function that stops all work for it. */
export function startPlayback(): () => void {
  readAddress();
  addEventListener('hashchange', readAddress);
  const stops = [simulate, writeAddress, play].map((part) => effect(part));
  return () => {
    removeEventListener('hashchange', readAddress);
    for (const stop of stops) stop();
  };
}
