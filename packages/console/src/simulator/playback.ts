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

/**
 * In the `stopped` mode, the reader has picked a moment in the run, so the URL includes that time.
 */
const mode = signal<'playing' | 'stopped' | 'ended'>('playing');
export const isPlaying = computed(() => mode.value === 'playing');
export const speed = signal(1);

const calm = matchMedia('(prefers-reduced-motion: reduce)');
/** Whether the reader prefers reduced motion. If so, each caption gets one still picture. */
export const isCalm = signal(calm.matches);
calm.addEventListener('change', () => {
  isCalm.value = calm.matches;
});

/** The playback position, or `undefined` if it hasn't moved since the run was opened. */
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
/** The newest period of holding the lock that's in progress, or else the next one to start. */
export const hold = computed(() => {
  const atMs = nowMs.value;
  const isPresent = ({ fromMs, toMs }: Period): boolean => fromMs <= atMs && atMs < toMs;
  return holds.value.findLast(isPresent) ?? holds.value.find(({ fromMs }) => fromMs > atMs);
});
export const holder = computed(() =>
  hold.value && hold.value.fromMs <= nowMs.value ? hold.value.member : undefined,
);

/**
 * By default, the diagram spans about `playedMs` of playback, or about `messages` messages if
 * that's shorter.
 */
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
/**
 * How long an injected pause or delay lasts. By default, it's long enough for another member to
 * take over, unless the run is too short for that.
 */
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

/** Injects faults at the current playback time. */
export function strike(faults: readonly NewFault[]): void {
  // Round up, so that the fault can't come before an event that the reader has already seen.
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

/**
 * Adds or removes the guard, and replays the latest stale write, or the first one if none has
 * happened yet.
 */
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

/** Switches to another run, and drops the faults that the reader added to this one. */
export function chooseRun(changes: Partial<RunState>): void {
  open(correct({ ...state.value, faults: [], selected: [], spanMs: 0, ...changes }), undefined);
}

/** Checks whether the URL points to the run page, which is also the default page. */
const isShown = (): boolean => /^(#\/?(run.*)?)?$/.test(location.hash);

function readAddress(): void {
  if (!isShown()) return;
  const read = parseRun(new URLSearchParams(location.hash.split('?')[1]));
  open(read.state, read.atMs);
}

/** How long to wait before updating the URL, because browsers limit how often it can change. */
const ADDRESS_DELAY_MS = 250;

function writeAddress(): () => void {
  const address = formatRun(state.value, mode.value === 'stopped' ? movedMs.value : undefined);
  const write = (): void => {
    // If the reader has just followed a link to another page, don't overwrite that page's URL.
    if (isShown()) history.replaceState(null, '', address);
  };
  const timer = setTimeout(write, ADDRESS_DELAY_MS);
  return () => clearTimeout(timer);
}

/** Counts how often a run was opened, so that reopening the same run simulates it again. */
const openings = signal(0);
/** Identifies the run to simulate. It doesn't change when the reader zooms or selects a member. */
const simulated = computed(() => formatRun({ ...state.value, selected: [], spanMs: 0 }, undefined));
/** True while the run is being simulated. Playback waits, so the reader can't miss a new fault. */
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

/** Plays the run that the URL describes. Returns a function that stops the playback. */
export function startPlayback(): () => void {
  readAddress();
  addEventListener('hashchange', readAddress);
  const stops = [simulate, writeAddress, play].map((part) => effect(part));
  return () => {
    removeEventListener('hashchange', readAddress);
    for (const stop of stops) stop();
  };
}
