/**
 * The releases that a client with `releaseInBackground` has not awaited. A session applies its operations in order, so
 * its next lock request never meets such a lock. Reads and the lock requests of other sessions could overtake the release, and
 * therefore wait for it here.
 */
import { onAbort } from '../base/abort.ts';
import { deferred } from '../base/deferred.ts';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import type { OwnLockRequest, Session } from './session/session.ts';

interface Release {
  readonly session: Session;
  /** Resolves with the backend's answer, or when the session is lost. */
  readonly ended: Promise<void>;
}

export class BackgroundReleases {
  /** The latest release of each name. Earlier ones belong to the same session, so they end first. */
  readonly #byName = new Map<string, Release>();

  /**
   * Whether the release of this lock request may go into the background. A lock for which the lock request had to wait probably has
   * more waiters, and the caller's next synchronous code would delay them.
   */
  accepts({ names, session, hasWaited }: OwnLockRequest): boolean {
    return !hasWaited && session.alive && !this.findAhead(names, session);
  }

  /** Resolves when the release has ended. The process keeps running until then, so that a natural exit delivers it. */
  add({ names, session }: OwnLockRequest, response: Promise<void>): Promise<void> {
    const { promise: ended, resolve } = deferred<void>();
    const release = { session, ended };
    for (const name of names) this.#byName.set(name, release);
    refProcess();
    const forget = onAbort(session.signal, resolve);
    void response.then(resolve);
    return ended.then(() => {
      forget();
      unrefProcess();
      for (const name of names) if (this.#byName.get(name) === release) this.#byName.delete(name);
    });
  }

  /** Returns what a request about these names must await, if anything. A lock request passes its session. */
  findAhead(names: readonly string[], session?: Session): Promise<unknown> | undefined {
    const ahead: Promise<void>[] = [];
    for (const name of names) {
      const release = this.#byName.get(name);
      if (release && release.session !== session) ahead.push(release.ended);
    }
    return ahead.length > 0 ? Promise.all(ahead) : undefined;
  }
}
