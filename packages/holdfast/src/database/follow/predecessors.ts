/**
 * Lets the replaced work of a guard end before its successor begins. While both run, a queue that they share could start a
 * task of the former in the async context of the latter, and no check could tell. The wait is limited, because work may hang.
 */
import { abortable } from '../../base/abort.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import type { Log } from '../../client/log.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { abortError } from '../../model/errors.ts';

const WAIT_MS_MAX = 3_000;
/** Work that hangs under a name which is never used again would otherwise be remembered for ever. */
const RESOURCES_MAX = 10_000;

interface Run {
  readonly grant: LockGrant;
  readonly ended: Promise<void>;
}

export class Predecessors {
  readonly #clock: Clock;
  readonly #log: Log;
  /** The work that has not settled, by resource. */
  readonly #runs = new Map<string, Set<Run>>();

  constructor(clock: Clock, log: Log) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Await the result in place of `running`. A second listener would cut the async stack that shows deadlocks. */
  async track<T>(grants: readonly LockGrant[], running: Promise<T>): Promise<T> {
    const ended = deferred<void>();
    const runs = grants.map((grant) => ({ grant, ended: ended.promise }));
    for (const run of runs) {
      const { resource } = run.grant;
      this.#runs.set(resource, (this.#runs.get(resource) ?? new Set<Run>()).add(run));
      if (this.#runs.size > RESOURCES_MAX) this.#runs.delete(this.#runs.keys().next().value!);
    }
    try {
      return await running;
    } finally {
      for (const run of runs) this.#delete(run);
      ended.resolve();
    }
  }

  /** Waits for the work of older grants. What outlasts the wait is forgotten, so that it delays no later call. */
  async waitFor(grants: readonly LockGrant[], limitMs: number, signal: AbortSignal): Promise<void> {
    const older = this.#listOlder(grants);
    if (older.length === 0) return;
    const limit = abortAfter(this.#clock, Math.min(limitMs, WAIT_MS_MAX), undefined, signal);
    await abortable(Promise.all(older.map((run) => run.ended)), limit.signal).catch(() => {});
    limit.unlink();
    if (signal.aborted) throw abortError(signal, 'rejected');
    const left = this.#listOlder(grants);
    if (left.length === 0) return;
    for (const run of left) this.#delete(run);
    const text = `"${left[0]!.grant.lockName}": replaced work still runs beside its successor. Let it end at its signal. If both use one queue, give that AsyncResource.bind(task), or a late write can pass as the successor's`;
    this.#log('warn', text, { isAboutUsage: true });
  }

  #listOlder(grants: readonly LockGrant[]): Run[] {
    return grants.flatMap(({ resource, token, generation = 0 }) =>
      [...(this.#runs.get(resource) ?? [])].filter(({ grant }) =>
        grant.token === token ? (grant.generation ?? 0) < generation : grant.token < token,
      ),
    );
  }

  #delete(run: Run): void {
    const runs = this.#runs.get(run.grant.resource);
    runs?.delete(run);
    if (runs?.size === 0) this.#runs.delete(run.grant.resource);
  }
}
