/** A `Locker` for `@tus/server`, so that a client can resume its upload at any replica. */
import type { Client } from '../client/client.ts';
import type { Grant } from '../client/grant.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { checkClient } from './check-client.ts';
import { escapeName } from './names.ts';

/** @beta */
export interface TusLockerOptions {
  /** How long a request waits for its upload. It should exceed the TTL and tus's `lockDrainTimeout`. Default 30 s. */
  readonly wait?: Duration | undefined;
}

/** @beta */
export interface TusLocker {
  newLock(id: string): TusLock;
}

/** @beta */
export interface TusLock {
  /** Calls `requestRelease` once, when another request waits for the upload or the lock is lost. */
  lock(signal: AbortSignal, requestRelease: () => unknown): Promise<void>;
  unlock(): Promise<void>;
}

/** tus answers a request with these fields of an error. Its clients try again after this status. */
const FAILURE_RESPONSE = { status_code: 500, body: 'the upload could not be locked\n' };

/** Returns a value for the option `locker` of a tus server. The lock of an upload is named `tus/<id>`. @beta */
export function holdfastLocker(hf: Client, options: TusLockerOptions = {}): TusLocker {
  checkClient(hf);
  checkOptions(options, { wait: true });
  const engine = hf.context.engine.properties;
  if (engine.hasHiddenWaiters) {
    const text = `${engine.name} does not show waiters, so tus needs another engine`;
    throw new HoldfastError('unsupported', text);
  }
  const waitMs = parseDurationStrict(options.wait ?? '30s', 'wait');
  return { newLock: (id) => createLock(hf, escapeName(`tus/${id}`), waitMs) };
}

function createLock(hf: Client, name: string, wait: number): TusLock {
  let grant: Grant | undefined;
  return {
    async lock(signal, requestRelease) {
      try {
        grant = await hf.lock(name).acquire({ wait, signal });
      } catch (error) {
        // The message may name hosts, and tus would otherwise send it to the uploader.
        throw Object.assign(HoldfastError.from(error), FAILURE_RESPONSE);
      }
      giveWay(grant, requestRelease);
    },
    async unlock() {
      await grant?.release();
    },
  };
}

function giveWay(grant: Grant, requestRelease: () => unknown): void {
  const report = (error: unknown): void =>
    grant.context.log('error', `"${grant.name}" cannot give way to a waiter: ${error}`, { error });
  grant
    .wanted()
    .catch((error) => {
      // The lock is still held after a failed watch, so the upload goes on.
      report(error);
      return new Promise<void>((resolve) => grant.onEnd(resolve));
    })
    .then(() => grant.lossReason !== 'released' && requestRelease())
    .catch(report);
}
