/**
 * Tracks the releases that are still in flight when a client uses `releaseInBackground`. A session
 * applies its operations in order, so its next lock request always comes after the release. Reads,
 * and lock requests on other sessions, could overtake the release, so they wait for it here.
 */
import { onAbort } from '../base/abort.ts';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import type { OwnLockRequest, Session } from './session/session.ts';

interface Release {
  readonly session: Session;
  /** Resolves when the backend responds or the session is lost. */
  readonly ended: Promise<void>;
}

export class BackgroundReleases {
  /**
   * The latest release for each name. Earlier ones are on the same session, so they finish first.
   */
  readonly #byName = new Map<string, Release>();

  /**
   * Whether this lock can be released in the background. If we had to wait for the lock, others are
   * probably waiting too, and any synchronous code that the caller runs next would delay them.
   */
  accepts({ names, session, hasWaited }: OwnLockRequest): boolean {
    return !hasWaited && session.alive && !this.findAhead(names, session);
  }

  /**
   * Tracks a release, and resolves when it finishes. It keeps the process alive until then, so the
   * release is delivered before a normal exit.
   */
  add({ names, session }: OwnLockRequest, response: Promise<void>): Promise<void> {
    const { promise: ended, resolve } = Promise.withResolvers<void>();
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

  /**
   * Returns a promise for any pending releases that a request for these names must wait for. Lock
   * requests pass their session, because they can't overtake its releases.
   */
  findAhead(names: readonly string[], session?: Session): Promise<unknown> | undefined {
    const ahead: Promise<void>[] = [];
    for (const name of names) {
      const release = this.#byName.get(name);
      if (release && release.session !== session) ahead.push(release.ended);
    }
    return ahead.length > 0 ? Promise.all(ahead) : undefined;
  }
}
