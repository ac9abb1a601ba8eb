/**
 * Guards objects in an S3-compatible store that supports conditional writes. These stores can't
 * update two objects atomically, so each object has its own high-water mark, which the handle
 * advances before it reads the object.
 */
import { systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { invalidArgument } from '../../model/errors.ts';
import { NAME_LENGTH_MAX } from '../../model/names.ts';
import { declaredLock, lockOfPath } from '../grants/declared-lock.ts';
import { GrantVerifier, pickGrant } from '../grants/grant-verifier.ts';
import {
  checkGuardOptions,
  ensureNotSemaphore,
  type GuardOptions,
} from '../grants/guard-options.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import type { Guard } from '../guard.ts';
import { createGuard, ruleOf, type WriteOptions } from '../handle.ts';
import { GuardedBucket } from './bucket.ts';
import { ObjectStore, type ObjectStoreOptions } from './client.ts';

/** @beta */
export interface ObjectGuardOptions extends GuardOptions {
  /**
   * Which lock protects each object, as a pattern like `reports/{name}`, where `{name}` is the
   * object's name without its extension. If you leave out `{name}`, one lock protects all objects.
   * This setting is stored in the bucket, and every guard must use the same value.
   */
  readonly lock: string;
  readonly kind?: 'lock' | 'read-write-lock' | undefined;
  /**
   * Not supported, because pruning a high-water mark would require updating two objects atomically.
   */
  readonly markRetention?: undefined;
  /** @internal */
  readonly random?: Random | undefined;
  /** The key prefix under which the guard stores its settings and the content of large objects. @default .holdfast/ */
  readonly prefix?: string | undefined;
}

/**
 * Reads and writes the objects that your lock protects.
 *
 * Methods can throw `stale-token`, `wrong-lock`, `lock-lost`, or `unavailable`. They throw
 * `conflict` if every attempt loses a race with another writer.
 * @beta
 */
export interface Objects {
  /**
   * Reads an object, or returns `undefined` if it doesn't exist. After that, older holders can't
   * write to it.
   */
  read(name: string): Promise<Buffer | undefined>;
  write(name: string, data: Uint8Array | string, options?: WriteOptions): Promise<void>;
  delete(name: string, options?: WriteOptions): Promise<void>;
}

/** @beta */
export interface ObjectGuard extends Guard<Objects> {
  /**
   * Reads an object without a lock, for display. Never base a write on the result, because an older
   * holder could still change the object.
   */
  peek(name: string): Promise<Buffer | undefined>;
}

/**
 * Protects objects in an S3-compatible store from stale lock holders.
 *
 * Throws `unsupported` if the store ignores write conditions, which some do silently, and
 * `invalid-argument` if the bucket is already guarded by a different lock.
 * @beta
 */
export async function guardObjects(
  store: ObjectStoreOptions,
  options: ObjectGuardOptions,
): Promise<ObjectGuard> {
  const declared = declaredLock(options ?? {}, 'this bucket');
  if (options.markRetention !== undefined) {
    throw invalidArgument(
      "An object store can't prune high-water marks safely. Remove the `markRetention` option.",
    );
  }
  checkGuardOptions(options, { random: true, prefix: 'string' });
  ensureNotSemaphore(options, 'objects');
  const { random = systemRandom, prefix = '.holdfast/' } = options;
  const verifier = new GrantVerifier('object', options);
  const bucket = new GuardedBucket(new ObjectStore(store), verifier, { random, prefix });
  await bucket.prepare(declared);
  const guard = createGuard<Objects>(options, {
    async open(presented, scope, { lock }) {
      const grants = await verifier.verify(presented, { lock });
      await bucket.pinBackendId(grants[0]!);
      const grantFor = (name: string): VerifiedGrant => {
        if (typeof name !== 'string' || name.length > NAME_LENGTH_MAX || name.startsWith(prefix)) {
          throw invalidArgument(
            `An object name must be a string of at most ${NAME_LENGTH_MAX} characters that doesn't start with the guard's own prefix (${prefix}).`,
          );
        }
        const needed = { ...declared, lock: lockOfPath(declared, name) };
        return {
          ...pickGrant(grants, needed),
          resource: name,
          lock: `${needed.kind} ${needed.lock}`,
        };
      };
      return {
        read: (name) => scope.run(() => bucket.read(grantFor(name))),
        write: (name, data, how) =>
          scope.run(() => bucket.write(grantFor(name), data, ruleOf(how))),
        delete: (name, how) => scope.run(() => bucket.delete(grantFor(name), ruleOf(how))),
      };
    },
  });
  return { ...guard, peek: (name) => bucket.peek(name) };
}
