/**
 * Lets the guard's own statements leave the async context of a `follow` call. The functions that do
 * this are shared by the whole process, because a guard without the plugin can be called inside
 * another guard's `follow`, even from a second copy of Holdfast.
 */

interface Exits {
  readonly runOutside: typeof runOutside;
  readonly runAsGuard: typeof runAsGuard;
}

const EXITS = Symbol.for('holdfast.follow.exits');
const shared = globalThis as { [EXITS]?: Exits };

/** Called by `holdfast/follow` before it creates any context. */
export function registerExits(exits: Exits): void {
  shared[EXITS] ??= exits;
}

/** Runs `fn` so that no enclosing `follow` fences its queries. */
export function runOutside<T>(fn: () => T): T {
  return shared[EXITS] ? shared[EXITS].runOutside(fn) : fn();
}

/** Begins a guarded transaction. An enclosing `follow` fences it, but its writes aren't reported as bypassing a `tx`. */
export function runAsGuard<T>(begin: () => T): T {
  return shared[EXITS] ? shared[EXITS].runAsGuard(begin) : begin();
}
