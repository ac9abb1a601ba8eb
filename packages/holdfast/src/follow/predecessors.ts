/**
 * Keeps a successor from starting while the callback it replaces is still running on the same guard. If both ran, a shared
 * queue could start one of the old callback's tasks in the successor's async context, and no check could tell.
 */
import { abortable } from '../base/abort.ts';
import { abortAfter, type Clock } from '../base/clock.ts';
import type { Log } from '../client/log.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { abortError, HoldfastError } from '../model/errors.ts';

const WAIT_MS_MAX = 3_000;
/** Without a limit, a hung callback whose lock name is never reused would be tracked forever. */
const RESOURCES_MAX = 10_000;

interface Run {
  readonly grant: LockGrant;
  readonly ended: Promise<unknown>;
  /**
   * When successors stop waiting for this callback. They share one deadline, because each holds the
   * lock while it waits, which blocks other processes.
   */
  waitUntilMs?: number;
  isReported?: boolean;
}

export class Predecessors {
  readonly #clock: Clock;
  readonly #log: Log;
  /** The callbacks that haven't settled, by resource. */
  readonly #runs = new Map<string, Set<Run>>();

  constructor(clock: Clock, log: Log) {
    this.#clock = clock;
    this.#log = log;
  }

  track(grants: readonly LockGrant[], running: Promise<unknown>): void {
    const forget = (): void => {
      for (const run of runs) this.#delete(run);
    };
    const ended = running.then(forget, forget);
    const runs: Run[] = grants.map((grant) => ({ grant, ended }));
    for (const run of runs) {
      const { resource } = run.grant;
      this.#runs.set(resource, (this.#runs.get(resource) ?? new Set<Run>()).add(run));
      if (this.#runs.size > RESOURCES_MAX) this.#runs.delete(this.#runs.keys().next().value!);
    }
  }

  /**
   * Waits briefly for older grants' callbacks to settle. Throws `not-acquired` if one is still
   * running.
   */
  async waitFor(grants: readonly LockGrant[], limitMs: number, signal: AbortSignal): Promise<void> {
    const older = this.#listOlder(grants);
    if (older.length === 0) return;
    const nowMs = this.#clock.now();
    for (const run of older) run.waitUntilMs ??= nowMs + WAIT_MS_MAX;
    const leftMs = Math.max(0, ...older.map((run) => run.waitUntilMs! - nowMs));
    const limit = abortAfter(this.#clock, Math.min(limitMs, leftMs), undefined, signal);
    await abortable(Promise.all(older.map((run) => run.ended)), limit.signal).catch(() => {});
    limit.unlink();
    if (signal.aborted) throw abortError(signal, 'rejected');
    const [left] = this.#listOlder(grants);
    if (!left) return;
    const text = `Can't follow "${left.grant.lockName}": an earlier callback that lost this lock is still running in this process, and its writes could pass as the new holder's. When its signal aborts, the callback has to stop its work and then return. Don't just stop waiting for that work, as Promise.race does, because it could still write. Until the callback returns, only other processes can follow this lock.`;
    // Many callers treat `not-acquired` as ordinary contention and ignore it, so log the reason
    // too.
    if (!left.isReported) this.#log('warn', text, { isAboutUsage: true });
    left.isReported = true;
    throw new HoldfastError('not-acquired', text);
  }

  #listOlder(grants: readonly LockGrant[]): Run[] {
    return grants.flatMap(({ resource, token }) =>
      [...(this.#runs.get(resource) ?? [])].filter(({ grant }) => grant.token < token),
    );
  }

  #delete(run: Run): void {
    const runs = this.#runs.get(run.grant.resource);
    runs?.delete(run);
    if (runs?.size === 0) this.#runs.delete(run.grant.resource);
  }
}
