/**
 * Guards objects in an S3-like store that supports conditional writes. No store changes two objects in one step, so
 * each object has its own mark, which the handle raises before it reads the object.
 */
import { systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { invalidArgument } from '../../model/errors.ts';
import { NAME_LENGTH_MAX } from '../../model/signed-token.ts';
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
   * The lock that protects an object: `reports/{name}`, where `{name}` is the object's name without its
   * extension. Without `{name}`, one lock protects all objects. This setting is stored in the bucket, and every guard
   * must use the same value.
   */
  readonly lock: string;
  readonly kind?: 'lock' | 'read-write-lock' | undefined;
  /** A store cannot delete a mark and raise a floor in one step. */
  readonly markRetention?: undefined;
  /** @internal */
  readonly random?: Random | undefined;
  /** The prefix of the keys of contents. @default .holdfast/ */
  readonly prefix?: string | undefined;
}

/**
 * The objects that a grant protects. Errors: `stale-token`, `wrong-lock`, `lock-lost`, `unavailable`; `conflict` when other
 * writers were faster in every attempt.
 * @beta
 */
export interface Objects {
  /** Returns undefined if there is no such object. Afterwards no older holder can write it. */
  read(name: string): Promise<Buffer | undefined>;
  write(name: string, data: Uint8Array | string, options?: WriteOptions): Promise<void>;
  delete(name: string, options?: WriteOptions): Promise<void>;
}

/** @beta */
export interface ObjectGuard extends Guard<Objects> {
  /** Reads without a grant, for viewers. Never compute a write from the result: an older holder may still change it. */
  peek(name: string): Promise<Buffer | undefined>;
}

/**
 * Errors: `unsupported` when the store ignores the conditions of writes, as some do without an error;
 * `invalid-argument` when another lock was declared.
 * @beta
 */
export async function guardObjects(
  store: ObjectStoreOptions,
  options: ObjectGuardOptions,
): Promise<ObjectGuard> {
  const declared = declaredLock(options ?? {}, 'this bucket');
  if (options.markRetention !== undefined) {
    throw invalidArgument('an object store cannot forget marks safely: leave out markRetention');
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
            `expected the name of an object, with at most ${NAME_LENGTH_MAX} characters and outside the guard's own ${prefix}`,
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
        read: (name) => scope.read(() => bucket.read(grantFor(name))),
        write: (name, data, how) =>
          scope.write(() => bucket.write(grantFor(name), data, ruleOf(how))),
        delete: (name, how) => scope.write(() => bucket.delete(grantFor(name), ruleOf(how))),
      };
    },
  });
  return { ...guard, peek: (name) => bucket.peek(name) };
}
