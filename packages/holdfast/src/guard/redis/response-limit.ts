/**
 * Gives up on requests that Redis doesn't respond to. Its clients wait forever on a silent connection, and we'd keep renewing
 * the lock in the meantime. A fixed timeout is enough here, because unlike a SQL statement, a script can't block.
 */
import { type Clock, setResponseTimeout } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Send } from './client.ts';

const RESPONSE_MS_MAX = 10_000;

export class ResponseLimit {
  readonly #send: Send;
  readonly #clock: Clock;
  /** The locks with a recent request that timed out and is still unanswered. In a cluster, other locks may be on healthy nodes. */
  readonly #silentLocks = new Set<string>();

  constructor(send: Send, clock: Clock) {
    this.#send = send;
    this.#clock = clock;
  }

  /** Sends a request that isn't about any lock. */
  readonly send: Send = (words) => this.#limit(this.#send(words), '');

  /**
   * Returns a function that sends the requests for one lock. Throws `unavailable` for ten seconds after one of
   * them has timed out. Otherwise, every call in a queue would hold the lock for its own timeout.
   */
  senderFor(lock: string): Send {
    if (!this.#silentLocks.has(lock)) return (words) => this.#limit(this.#send(words), lock);
    const text = "The request wasn't sent, because Redis didn't respond to an earlier one.";
    throw new HoldfastError('unavailable', text);
  }

  #limit(response: Promise<unknown>, lock: string): Promise<unknown> {
    const clock = this.#clock;
    return new Promise((resolve, reject) => {
      let cleanUp = setResponseTimeout(clock, { atMs: clock.now() + RESPONSE_MS_MAX }, () => {
        this.#silentLocks.add(lock);
        const cancel = clock.wakeAt(clock.now() + RESPONSE_MS_MAX, () => cleanUp(), true);
        cleanUp = () => {
          cancel();
          this.#silentLocks.delete(lock);
        };
        reject(new Error(`there was no response in ${RESPONSE_MS_MAX} ms.`));
      });
      void Promise.resolve(response)
        .then(resolve, reject)
        .then(() => cleanUp());
    });
  }
}
