/**
 * Finds calls that wait for their own caller, such as a second `withLock` of one name inside the first.
 *
 * The evidence is V8's async stack, which lists the functions that await the running one. Async context would not do: it
 * also reaches tasks that the work has only started, and those may wait. The stack ends at a promise that has two
 * listeners, so a deadlock can be missed. Only calls that wait read the stack, and it never lets a call in.
 */
import type { Clock } from '../base/clock.ts';
import { HoldfastError } from './errors.ts';

/** Names one lock of one engine, or another thing for which calls wait. */
export type Key = string;

export interface Wait {
  /** For messages. */
  readonly name: string;
  /** What the call still waits for. */
  keys(): readonly Key[];
  /** The call is stuck if this many holders of one key are stuck. @default 1 */
  readonly permits?: number;
}

interface NestedWait {
  readonly keys: readonly Key[];
  readonly awaitedBy: readonly RunningWork[];
  readonly trace: Error;
}

const FRAMES_MAX = 200;
const PAUSE_MS_MIN = 10;
const PAUSE_MS_MAX = 1_000;
/** Reading the stack takes about 25 µs. With many waiting calls each reads it more rarely, so that the total stays small. */
const PAUSE_MS_PER_WAIT = 0.5;
const FEW_WAITS = 100;

const worksByKey = new Map<Key, Set<RunningWork>>();
const worksByFrame = new Map<string, RunningWork>();
/** The waiting calls that running work awaits. */
const nestedWaits = new Map<Wait, NestedWait>();
/** The same by what they wait for, so that a check does not visit the waiters of other locks. */
const nestedWaitsByKey = new Map<Key, Set<Wait>>();
let frames = 0;
let waits = 0;

export function lockKey(authority: string, name: string): Key {
  return `${authority} ${name}`;
}

/** Work of this process that holds something. */
export class RunningWork {
  readonly #keys = new Set<Key>();
  #frame: (() => unknown) | undefined;
  #frameName: string | undefined;

  /** Runs the work, which holds `keys` until it settles or `end` is called. */
  run<T>(keys: readonly Key[], work: () => T | PromiseLike<T>): Promise<T> {
    for (const key of keys) this.add(key);
    const frame = async (): Promise<T> => {
      try {
        return await work();
      } finally {
        this.end();
      }
    };
    this.#frame = frame;
    return frame();
  }

  add(key: Key): void {
    this.#keys.add(key);
    worksByKey.set(key, (worksByKey.get(key) ?? new Set()).add(this));
  }

  remove(key: Key): void {
    this.#keys.delete(key);
    const works = worksByKey.get(key);
    if (works?.delete(this) && works.size === 0) worksByKey.delete(key);
  }

  get keys(): readonly Key[] {
    return [...this.#keys];
  }

  has(key: Key): boolean {
    return this.#keys.has(key);
  }

  readonly end = (): void => {
    for (const key of this.#keys) this.remove(key);
    if (this.#frameName) worksByFrame.delete(this.#frameName);
  };

  /** Gives this work a name in async stacks. Renaming a function is slow, so it happens only when a call waits. */
  nameFrame(): string {
    if (!this.#frameName) {
      this.#frameName = `holder#${++frames}.`;
      Object.defineProperty(this.#frame, 'name', { value: this.#frameName });
      worksByFrame.set(this.#frameName, this);
    }
    return this.#frameName;
  }
}

/** Settles like `turn`, unless the holders that the call waits for await that call. Errors: `deadlock`. */
export async function refuseDeadlock(
  clock: Clock,
  turn: Promise<unknown>,
  wait: Wait,
): Promise<void> {
  try {
    await checkWhileWaiting(clock, turn, () => checkForDeadlock(wait));
  } finally {
    forgetWait(wait);
  }
}

/**
 * Settles like `turn`, or resolves as soon as `check` returns true. The check is repeated, because work can start a call
 * and await it later. Unless it is urgent, the first check waits a moment, so that a short wait costs nothing.
 */
export async function checkWhileWaiting(
  clock: Clock,
  turn: Promise<unknown>,
  check: () => boolean,
  { isUrgent = true }: { readonly isUrgent?: boolean } = {},
): Promise<void> {
  if (worksByKey.size === 0) return void (await turn);
  let isOver = false;
  let wake = (): void => {};
  const end = (): void => {
    isOver = true;
    wake();
  };
  const pause = (ms: number) =>
    new Promise<void>((resolve) => {
      const cancel = clock.wakeAt(clock.now() + ms + waits * PAUSE_MS_PER_WAIT, resolve, true);
      wake = () => resolve(cancel());
    });
  turn.then(end, end);
  waits++;
  try {
    // The callers appear in the async stack only after an `await`.
    await ((isUrgent && waits < FEW_WAITS) || pause(PAUSE_MS_MIN));
    for (let ms = PAUSE_MS_MIN; !isOver; ms = Math.min(4 * ms, PAUSE_MS_MAX)) {
      if (check()) return;
      await pause(ms);
    }
    await turn;
  } finally {
    waits--;
  }
}

/** The works that hold `key`, and cannot end before the running call does. */
export function findStuck(key: Key): RunningWork[] {
  const holders = worksByKey.get(key);
  if (!holders) return [];
  return [...followWaits(findAwaiters([holders])).stuck].filter((work) => holders.has(work));
}

/** The works that hold `key`, and await a call that waits for a lock. A work appears only after `findStuck` has seen it. */
export function findWaiting(key: Key): RunningWork[] {
  const works = [...nestedWaits.values()].flatMap(({ awaitedBy }) => awaitedBy);
  return works.filter((work) => work.has(key));
}

function checkForDeadlock(wait: Wait): false {
  const holders = wait.keys().flatMap((key) => worksByKey.get(key) ?? []);
  const awaitedBy = holders.length + worksByFrame.size > 0 ? findAwaiters(holders) : [];
  forgetWait(wait);
  if (awaitedBy.length === 0) return false;
  const trace = captureTrace();
  if (isBlocked(wait, new Set(awaitedBy))) throw selfDeadlockError(wait, trace, awaitedBy);
  const { stuck, blocked } = followWaits(awaitedBy);
  if (isBlocked(wait, stuck)) {
    const cycle = [...new Set([wait, ...blocked].map(({ name }) => name))];
    throw cycleError(cycle, trace, nestedWaits.get(blocked.at(-1)!)!.trace);
  }
  const keys = wait.keys();
  nestedWaits.set(wait, { keys, awaitedBy, trace });
  for (const key of keys)
    nestedWaitsByKey.set(key, (nestedWaitsByKey.get(key) ?? new Set()).add(wait));
  return false;
}

function forgetWait(wait: Wait): void {
  for (const key of nestedWaits.get(wait)?.keys ?? []) {
    const others = nestedWaitsByKey.get(key);
    if (others?.delete(wait) && others.size === 0) nestedWaitsByKey.delete(key);
  }
  nestedWaits.delete(wait);
}

/** A call that waits for stuck work is blocked, and the work that awaits that call is stuck, too. */
function followWaits(works: readonly RunningWork[]): { stuck: Set<RunningWork>; blocked: Wait[] } {
  const stuck = new Set(works);
  const blocked = new Set<Wait>();
  // The loop also visits the works that it adds.
  for (const { keys } of stuck) {
    for (const wait of keys.flatMap((key) => [...(nestedWaitsByKey.get(key) ?? [])])) {
      if (blocked.has(wait) || !isBlocked(wait, stuck)) continue;
      blocked.add(wait);
      for (const work of nestedWaits.get(wait)!.awaitedBy) stuck.add(work);
    }
  }
  return { stuck, blocked: [...blocked] };
}

function isBlocked({ keys, permits = 1 }: Wait, stuck: ReadonlySet<RunningWork>): boolean {
  return keys().some((key) => [...stuck].filter((work) => work.has(key)).length >= permits);
}

/** The works that await the running call, innermost first: of `holders`, and of those for which other calls wait. */
function findAwaiters(holders: readonly ReadonlySet<RunningWork>[]): RunningWork[] {
  for (const works of holders) for (const work of works) work.nameFrame();
  const { prepareStackTrace } = Error;
  Error.prepareStackTrace = (_, sites) => sites.map((site) => site.getFunctionName());
  try {
    const names: unknown = captureTrace().stack;
    // Other runtimes than V8 may ignore `prepareStackTrace`.
    return Array.isArray(names) ? names.flatMap((name) => worksByFrame.get(name) ?? []) : [];
  } finally {
    Error.prepareStackTrace = prepareStackTrace;
  }
}

export function captureTrace(): Error {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = FRAMES_MAX;
  const trace = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  return trace;
}

function selfDeadlockError(
  { name, keys }: Wait,
  trace: Error,
  awaitedBy: readonly RunningWork[],
): HoldfastError {
  const holder = awaitedBy.find((work) => keys().some((key) => work.has(key)))!;
  const text = `"${name}" would wait for itself: the call at ${findPlace(trace)} is awaited by the holder at ${findPlace(trace, holder.nameFrame())}. Locks are not re-entrant: pass the grant or the transaction on`;
  return new HoldfastError('deadlock', text, { cycle: [name] });
}

function cycleError(cycle: readonly string[], own: Error, other: Error): HoldfastError {
  const text = `"${cycle[0]}" would never be free: its holder awaits the call at ${findPlace(other)}, which waits for the work that awaits the call at ${findPlace(own)}. Take the locks in one call, or always in the same order`;
  return new HoldfastError('deadlock', text, { cycle });
}

/** The file and line of the application's first frame in a stack from `captureTrace`. */
export function findCaller(trace: Error): string | undefined {
  return listPlaces(trace).find((place) => !place.includes('node_modules'));
}

function findPlace(trace: Error, after?: string): string {
  return listPlaces(trace, after)[0] ?? 'an unknown place';
}

/** The files and lines of the frames outside of Holdfast, after the frame with the name `after`. */
function listPlaces({ stack = '' }: Error, after = ''): string[] {
  const places = (text: string) =>
    [...text.matchAll(/at (?:async )?(?:.*? \()?(.+:\d+:\d+)\)?$/gm)].map(([, place]) => place!);
  // The first frame is in this file, whose folder lies directly in that of Holdfast.
  const ownFolder = places(stack)[0]?.replace(/[^/\\]+[/\\][^/\\]+$/, '') ?? '';
  const isForeign = (place: string) => !place.startsWith(ownFolder) && !place.startsWith('node:');
  return places(stack.slice(stack.indexOf(after))).filter(isForeign);
}
