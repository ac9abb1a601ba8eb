/**
 * Changes an object and its high-water mark in one atomic step.
 *
 * What's stored under an object's name is a *pointer* that contains the mark and the content. A
 * write replaces the pointer with a compare-and-swap on the ETag, so the mark and the data change
 * together. Small content is stored inline, in the pointer itself. Larger content is uploaded
 * first, under a key that's never reused, and the pointer only contains that key.
 *
 * An ETag is a hash, so it would recur if an earlier value came back (the ABA problem). Each
 * pointer includes a random nonce to prevent that. A delete leaves the pointer as a tombstone,
 * because the mark must not be lost.
 */
import { toHex } from '../../base/bytes.ts';
import type { Random } from '../../base/random.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { attempts } from '../attempts.ts';
import type { TokenRule } from '../fence.ts';
import { type DeclaredLock, ensureSameLock } from '../grants/declared-lock.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import {
  type Access,
  compareWithMark,
  decodeMark,
  ensureComparable,
  fenceAccess,
  type Mark,
} from '../marks/mark.ts';
import type { ObjectStore, PutCondition, PutOutcome, StoredObject } from './client.ts';

const FORMAT = 'holdfast-pointer-1';
const READS_MAX = 50;
/**
 * How many pairs of concurrent writes the probe sends, to detect stores whose conditional writes
 * aren't atomic. On SeaweedFS 4.09, both writes succeed in half of the pairs. We use pairs because
 * SeaweedFS 4.18 takes seconds when more than two writes compete for one object.
 */
const RACES = 16;
/**
 * The largest content that's stored inline, where a write takes two requests instead of five. The
 * limit is low because every write downloads the pointer, and every new holder's read uploads it.
 */
export const INLINE_BYTES_MAX = 16_384;
/**
 * The probe object is larger than any pointer, because some gateways only compress long responses,
 * which changes their ETags.
 */
export const PROBE_BYTES = 2 * INLINE_BYTES_MAX;
const READ_RETRY_MS = 1_000;
const ABSENT: PutCondition = { ifNoneMatch: '*' };
/**
 * How many earlier nonces a pointer keeps (about 2 kB). This should exceed the number of competing
 * writes that can happen while one writer waits for a response.
 */
const EARLIER_MAX = 64;
/** Pass this instead of new content to update the mark and keep the content. */
const KEEP = Symbol('keep');

/** An object's data, or the key that it's stored under. */
type Content = { readonly base64: string } | { readonly key: string };

interface Pointer {
  readonly mark: Mark;
  /** Undefined after a delete. */
  readonly content: Content | undefined;
  readonly nonce: string;
  /** The nonces of the previous pointers, newest first. They tell a writer whether its pointer was stored. */
  readonly earlier: readonly string[];
}

/** In this class, a grant's `resource` is the object's name. */
export class GuardedBucket {
  readonly #store: ObjectStore;
  readonly #verifier: GrantVerifier;
  readonly #random: Random;
  readonly #prefix: string;
  #backendId: string | undefined;

  constructor(
    store: ObjectStore,
    verifier: GrantVerifier,
    { random, prefix }: { readonly random: Random; readonly prefix: string },
  ) {
    this.#store = store;
    this.#verifier = verifier;
    this.#random = random;
    this.#prefix = prefix;
  }

  /** Tests the store, and declares the lock. */
  async prepare(lock: DeclaredLock): Promise<void> {
    await this.#probe();
    ensureSameLock(await this.#storeOnce('lock', lock), lock, 'this bucket');
  }

  /** Throws `backend-mismatch` if the bucket has already seen a grant from another backend. */
  async pinBackendId(grant: VerifiedGrant): Promise<void> {
    if (!grant.backendId || grant.backendId === this.#backendId) return;
    this.#backendId = await this.#storeOnce('backend-id', grant.backendId);
    ensureComparable({ backendId: this.#backendId }, grant);
  }

  async write(grant: VerifiedGrant, data: Uint8Array | string, rule: TokenRule): Promise<void> {
    if (typeof data !== 'string' && !ArrayBuffer.isView(data)) {
      throw invalidArgument('`data` must be a string or a Uint8Array.');
    }
    const body =
      typeof data === 'string'
        ? Buffer.from(data)
        : Buffer.from(data.buffer, data.byteOffset, data.byteLength);
    if (body.length > INLINE_BYTES_MAX) return await this.#writeLarge(grant, body, rule);
    await this.#swapPointer(grant, rule, { base64: body.toString('base64') }, this.#nonce());
  }

  async #writeLarge(grant: VerifiedGrant, body: Uint8Array, rule: TokenRule): Promise<void> {
    await this.#ensureAccepted(grant, rule);
    const nonce = this.#nonce();
    const key = `${this.#prefix}${grant.resource}/${grant.token}-${nonce}`;
    await this.#putContent(key, body);
    try {
      await this.#swapPointer(grant, rule, { key }, nonce);
    } catch (error) {
      // If the outcome is unknown, keep the content, because the pointer may refer to it.
      if (HoldfastError.is(error) && error.outcome === 'rejected') await this.#discard(key);
      throw error;
    }
  }

  async delete(grant: VerifiedGrant, rule: TokenRule): Promise<void> {
    await this.#swapPointer(grant, rule, undefined, this.#nonce());
  }

  /** Advances the mark, and returns the content as of that moment. */
  read(grant: VerifiedGrant): Promise<Buffer | undefined> {
    return this.#follow(grant.resource, () =>
      this.#swapPointer(grant, fenceAccess(grant), KEEP, this.#nonce()),
    );
  }

  peek(name: string): Promise<Buffer | undefined> {
    return this.#follow(name, () => this.#pointer(name));
  }

  async #follow(
    name: string,
    findPointer: () => Promise<Pointer | undefined>,
  ): Promise<Buffer | undefined> {
    let missing: string | undefined;
    for (let attempt = 0; attempt < READS_MAX; attempt++) {
      const pointer = await findPointer();
      if (!pointer?.content) return undefined;
      if ('base64' in pointer.content) return Buffer.from(pointer.content.base64, 'base64');
      const { key } = pointer.content;
      if (key === missing) {
        const text = `The content of ${name} (${missing}) was deleted outside the guard, possibly by a lifecycle rule. Write the object again.`;
        throw new HoldfastError('corrupt', text);
      }
      const found = await this.#get(key);
      if (found) return found.body;
      // A writer probably replaced the content between our two reads.
      missing = key;
    }
    throw contended(name);
  }

  /**
   * Replaces the pointer with a compare-and-swap, retrying when another writer wins. Only a `done`
   * response can be trusted, because a proxy may retry a request that succeeded and return the
   * retry's rejection. Returns the pointer that the grant was checked against.
   */
  async #swapPointer(
    grant: VerifiedGrant,
    access: Access,
    content: Content | typeof KEEP | undefined,
    nonce: string,
  ): Promise<Pointer | undefined> {
    /** An attempt that may have succeeded, or still could. */
    let pending: { readonly replaced: Pointer | undefined } | undefined;
    let cause: HoldfastError | undefined;
    try {
      for await (const _ of this.#attempts()) {
        const present = await this.#pointer(grant.resource);
        const isStored = pending && wasStored(nonce, pending.replaced, present, grant.resource);
        if (isStored) return await this.#concludeSwap(grant, pending?.replaced, content);
        if (isStored === false) pending = undefined;
        const verdict = compareWithMark(present?.mark, grant, access, this.#verifier.clock.wall());
        if (!verdict.accepted) throw this.#verifier.reportRejected(grant, verdict.mark);
        // Skip the write, or concurrent readers would compete over a pointer that doesn't need to
        // change.
        if (content === KEEP && !verdict.raised)
          return await this.#concludeSwap(grant, present, KEEP);
        const condition = present ? ifUnchanged(present) : ABSENT;
        pending = { replaced: present };
        const outcome = await this.#putPointer(grant.resource, condition, {
          mark: verdict.mark,
          content: content === KEEP ? present?.content : content,
          nonce,
          earlier: historyOf(present).slice(0, EARLIER_MAX),
        });
        if (outcome === 'done') return await this.#concludeSwap(grant, present, content);
        cause = HoldfastError.is(outcome) ? outcome : undefined;
      }
      throw cause ?? contended(grant.resource);
    } catch (error) {
      throw pending ? withOutcome(error, 'unknown') : error;
    }
  }

  async #concludeSwap(
    grant: VerifiedGrant,
    replaced: Pointer | undefined,
    content: Content | typeof KEEP | undefined,
  ): Promise<Pointer | undefined> {
    this.#verifier.reportAccepted(grant);
    const old = replaced?.content;
    if (content !== KEEP && old && 'key' in old) await this.#discard(old.key);
    return replaced;
  }

  /** Rejects most stale tokens before the content is uploaded. */
  async #ensureAccepted(grant: VerifiedGrant, rule: TokenRule): Promise<void> {
    const present = await this.#pointer(grant.resource);
    const { accepted, mark } = compareWithMark(
      present?.mark,
      grant,
      rule,
      this.#verifier.clock.wall(),
    );
    if (!accepted) throw this.#verifier.reportRejected(grant, mark);
  }

  async #putContent(key: string, body: Uint8Array): Promise<void> {
    let cause: HoldfastError | undefined;
    for await (const _ of this.#attempts()) {
      const outcome = await this.#attempt(key, body, ABSENT);
      // No other writer uses this key, so `rejected` means that an earlier attempt succeeded and
      // its response was lost.
      if (outcome === 'done' || outcome === 'rejected') return;
      cause = HoldfastError.is(outcome) ? outcome : undefined;
    }
    const reason = cause?.message ?? 'The object store kept asking for a retry.';
    const text = `Couldn't store the content. Try again later. Cause: ${reason}`;
    throw new HoldfastError('unavailable', text, { cause });
  }

  async #putPointer(
    name: string,
    condition: PutCondition,
    pointer: Pointer,
  ): Promise<PutOutcome | HoldfastError> {
    const { mark, ...more } = pointer;
    const stored = { format: FORMAT, ...mark, ...more };
    const body = Buffer.from(JSON.stringify(stored));
    return await this.#attempt(name, body, condition);
  }

  #attempts(): AsyncGenerator<void> {
    return attempts(this.#verifier.clock, 2 * this.#store.timeoutMs, this.#random);
  }

  /** Returns the error instead of throwing it if the outcome is unknown. */
  async #attempt(...args: Parameters<ObjectStore['put']>): Promise<PutOutcome | HoldfastError> {
    try {
      return await this.#store.put(...args);
    } catch (error) {
      if (HoldfastError.is(error) && error.outcome === 'unknown') return error;
      throw error;
    }
  }

  /** Retries a read briefly, because a busy store rejects some requests. */
  async #get(key: string): Promise<StoredObject | undefined> {
    let failure: unknown;
    for await (const _ of attempts(this.#verifier.clock, READ_RETRY_MS, this.#random)) {
      try {
        return await this.#store.get(key);
      } catch (error) {
        if (!HoldfastError.is(error, 'unavailable')) throw error;
        failure = error;
      }
    }
    throw withOutcome(failure, 'rejected');
  }

  async #pointer(name: string): Promise<(Pointer & { readonly etag: string }) | undefined> {
    const found = await this.#get(name);
    if (!found) return undefined;
    try {
      const stored = JSON.parse(found.body.toString()) as Record<string, unknown>;
      if (stored.format === FORMAT) {
        const { content, nonce, earlier = [] } = stored as unknown as Pointer;
        return { mark: decodeMark(stored)!, content, nonce, earlier, etag: found.etag };
      }
    } catch {
      // An object that can't be parsed gets the `unsupported` error below.
    }
    throw new HoldfastError(
      'unsupported',
      `${name} wasn't written by a guard. Move the object elsewhere, and then write it again through the guard.`,
    );
  }

  /**
   * Deletes content that no pointer refers to. Errors are ignored, because leftover content only
   * wastes space.
   */
  async #discard(key: string): Promise<void> {
    await this.#store.delete(key).catch(() => {});
  }

  #nonce(): string {
    return toHex(this.#random.bytes(16));
  }

  /** Stores a setting unless the bucket already has it, and returns the stored value. */
  async #storeOnce<T>(name: string, value: T): Promise<T> {
    const key = this.#prefix + name;
    let outcome: PutOutcome | HoldfastError | undefined;
    for await (const _ of this.#attempts()) {
      const found = await this.#get(key);
      if (found) return JSON.parse(found.body.toString());
      outcome = await this.#attempt(key, Buffer.from(JSON.stringify(value)), ABSENT);
    }
    throw HoldfastError.is(outcome) ? outcome : contended(key);
  }

  async #probe(): Promise<void> {
    const key = `${this.#prefix}probe-${this.#nonce()}`;
    const put = (body: string, condition: PutCondition): Promise<PutOutcome> =>
      this.#putProbe(key, body.repeat(PROBE_BYTES), condition);
    try {
      if ((await put('0', { ifMatch: '"0"' })) === 'done') {
        throw unsuitable("it accepted If-Match for an object that doesn't exist");
      }
      if ((await put('1', ABSENT)) !== 'done') throw unsuitable('it rejected a new object');
      if ((await put('2', ABSENT)) === 'done') {
        throw unsuitable('it ignores If-None-Match (a second create-only write succeeded)');
      }
      const firstTag = ifUnchanged(await this.#store.get(key));
      if ((await put('3', { ifMatch: '"0123456789abcdef0123456789abcdef"' })) === 'done') {
        throw unsuitable('it ignores If-Match (a write with the wrong ETag succeeded)');
      }
      if ((await put('4', firstTag)) !== 'done')
        throw unsuitable('it rejected a write with the correct ETag');
      if ((await put('5', firstTag)) === 'done') throw unsuitable('an outdated ETag still matches');
      if ((await this.#store.get(key))?.body.toString() !== '4'.repeat(PROBE_BYTES))
        throw unsuitable("a read didn't return what was last written");
    } finally {
      await this.#discard(key);
    }
    const races = Array.from({ length: RACES }, (_, i) => this.#race(i % 2 === 0));
    if ((await Promise.all(races)).includes(true)) {
      throw unsuitable('two concurrent writes with the same condition both succeeded');
    }
  }

  /** A busy store hasn't checked the condition, so its response must not count as a rejection. */
  async #putProbe(key: string, body: string, condition: PutCondition): Promise<PutOutcome> {
    const outcome = await this.#store.put(key, Buffer.from(body), condition);
    if (outcome !== 'again') return outcome;
    throw new HoldfastError(
      'unavailable',
      "The object store is too busy for the guard's startup test. Try again.",
    );
  }

  /** Whether two concurrent writes with the same condition both succeed. */
  async #race(isNew: boolean): Promise<boolean> {
    const key = `${this.#prefix}probe-${this.#nonce()}`;
    const put = (condition: PutCondition): Promise<PutOutcome> =>
      this.#store.put(key, Buffer.from(this.#nonce()), condition);
    let condition = ABSENT;
    try {
      if (!isNew) {
        await this.#putProbe(key, this.#nonce(), condition);
        condition = ifUnchanged(await this.#store.get(key));
      }
      // Errors are ignored, because some stores limit the rate of writes to one object.
      const results = await Promise.allSettled([put(condition), put(condition)]);
      return results.every((one) => one.status === 'fulfilled' && one.value === 'done');
    } finally {
      await this.#discard(key);
    }
  }
}

/**
 * The condition that an object is unchanged. It needs a strong ETag: stores treat an empty tag as no condition, and
 * a weak tag never matches.
 */
function ifUnchanged(object: { readonly etag: string } | undefined): PutCondition {
  if (object?.etag && !object.etag.startsWith('W/')) return { ifMatch: object.etag };
  throw unsuitable(
    'it returns no ETag, or a weak one. Check whether a gateway is compressing its responses',
  );
}

/** The nonces of a pointer and its predecessors, newest first. An empty nonce means that there was no pointer yet. */
function historyOf(pointer: Pointer | undefined): readonly string[] {
  return pointer ? [pointer.nonce, ...pointer.earlier] : [''];
}

/**
 * Whether the pointer with this nonce was stored in place of `replaced`, or `undefined` if it still
 * could be. Throws `conflict` if the list of earlier nonces doesn't go back far enough.
 */
function wasStored(
  nonce: string,
  replaced: Pointer | undefined,
  present: Pointer | undefined,
  name: string,
): boolean | undefined {
  const history = historyOf(present);
  if (history.includes(nonce)) return true;
  const index = history.indexOf(historyOf(replaced)[0]!);
  if (index < 0) throw contended(name);
  return index === 0 ? undefined : false;
}

function unsuitable(why: string): HoldfastError {
  return new HoldfastError('unsupported', `This object store can't be guarded, because ${why}.`);
}

function contended(name: string): HoldfastError {
  const text = `Every attempt to access ${name} conflicted with another writer. Try again later.`;
  return new HoldfastError('conflict', text);
}
