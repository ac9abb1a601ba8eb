/**
 * What the guard keeps in the table of an adapter: a mark for each lock, the pinned authority, and the floor of the
 * forgotten marks. A holder's transaction locks only its own marks, so holders of different locks never wait for each other.
 */

import { isDeepStrictEqual } from 'node:util';
import { NO_MARK } from '../../guard/fence.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import type { Sweep } from '../../guard/marks/forgetting.ts';
import { type Access, highestToken, type Mark } from '../../guard/marks/mark.ts';
import { markKey, parseMark, raiseMark } from '../../guard/marks/mark-text.ts';
import { parseToken } from '../../model/token.ts';
import { isTestAuthority } from '../../test-authority.ts';
import type { DatabaseAdapter } from './contract.ts';

const AUTHORITY = 'authority';
const FLOOR = 'floor';
const MARK_KEY = /^[0-9a-f]{64}$/;
/** The keys of all marks sort before this one, and those of `durable/table.ts` after it. */
const MARKS_END = 'g';
/** Limits how long a sweep keeps rows locked. */
const PAGE_ROWS = 100;

export class DatabaseMarks<Tx> {
  readonly #adapter: DatabaseAdapter<Tx>;
  readonly #verifier: GrantVerifier;
  readonly #refreshMs: number | undefined;

  constructor(
    adapter: DatabaseAdapter<Tx>,
    verifier: GrantVerifier,
    refreshMs: number | undefined,
  ) {
    this.#adapter = adapter;
    this.#verifier = verifier;
    this.#refreshMs = refreshMs;
  }

  /** Pins this authority if it is the first. Returns the pinned one. */
  async pin(tx: Tx, authority: string): Promise<string> {
    if (isTestAuthority(authority)) return authority;
    const pinned =
      (await this.#adapter.readMark(tx, AUTHORITY)) ??
      (await this.#adapter.lockMark(tx, AUTHORITY));
    if (!pinned) await this.#adapter.saveMark(tx, AUTHORITY, authority);
    return pinned || authority;
  }

  /** Errors: `stale`, `too-old`, `wrong-lock`, `grant-lost`, `corrupt`. */
  async raise(tx: Tx, grants: readonly LockGrant[], access: Access): Promise<void> {
    const keys = grants.map(markKey);
    // All locks come before the first read, which fixes the snapshot in some databases.
    const marks = await this.#lock(tx, keys);
    if (isTestAuthority(grants[0]!.authority)) return await this.#raiseForTest(tx, grants, access);
    const floor = keys.every((key) => marks.get(key)) ? undefined : await this.#readFloor(tx);
    const use = { verifier: this.#verifier, access, refreshMs: this.#refreshMs };
    for (const [index, key] of keys.entries()) {
      const text = raiseMark(marks.get(key) ?? floor, grants[index]!, use);
      if (text !== undefined) await this.#adapter.saveMark(tx, key, text);
    }
  }

  /**
   * Like `raise`, but may store the mark of a new holder before it has compared it. So the caller must roll back after
   * a failure, which the guard cannot ensure in a transaction of the application.
   */
  async raiseEagerly(tx: Tx, grants: readonly LockGrant[], access: Access): Promise<void> {
    const grant = grants[0]!;
    const isUsual =
      grants.length === 1 && access === 'reusable' && !isTestAuthority(grant.authority);
    if (!this.#adapter.swapMark || !isUsual) return await this.raise(tx, grants, access);
    const key = markKey(grant);
    const verifier = this.#verifier;
    // The mark is written in any case, so it always gets the present time.
    const use = { verifier, access, atMs: verifier.clock.wall(), refreshMs: -Infinity };
    const expected = raiseMark(undefined, grant, use)!;
    const stored = parseMark(await this.#adapter.swapMark(tx, key, expected));
    const text = raiseMark(stored ?? (await this.#readFloor(tx)), grant, use)!;
    if (!isDeepStrictEqual(JSON.parse(text), JSON.parse(expected)))
      await this.#adapter.saveMark(tx, key, text);
  }

  /** The application's marks stay locked and unchanged. Beside each of them, one more mark belongs to the latest test. */
  async #raiseForTest(tx: Tx, grants: readonly LockGrant[], access: Access): Promise<void> {
    for (const grant of grants) {
      const key = testKey(grant);
      const stored = parseMark(await this.#adapter.lockMark(tx, key));
      const own = stored?.authority === grant.authority ? stored : undefined;
      const text = raiseMark(own, grant, { verifier: this.#verifier, access });
      if (text !== undefined) await this.#adapter.saveMark(tx, key, text);
    }
  }

  /** Whether this grant is the newest writer. */
  async isRaised(tx: Tx, grant: LockGrant): Promise<boolean> {
    const key = isTestAuthority(grant.authority) ? testKey(grant) : markKey(grant);
    return parseMark(await this.#adapter.readMark(tx, key))?.token === grant.token;
  }

  /** Reads one page of the table. `last` is absent on the last page. */
  async findUnused(
    tx: Tx,
    after: string,
    sweep: Sweep,
  ): Promise<{ keys: string[]; last: string | undefined }> {
    const rows = await this.#adapter.listMarks!(tx, after, PAGE_ROWS);
    const unused = rows.filter(
      ({ key, mark }) => MARK_KEY.test(key) && isUnused(parseMark(mark), sweep),
    );
    const last = rows[PAGE_ROWS - 1]?.key;
    return {
      keys: unused.map(({ key }) => key),
      last: last && last < MARKS_END ? last : undefined,
    };
  }

  /** Folds marks into the floor, except those that a holder has used since `findUnused`. */
  async forget(tx: Tx, keys: readonly string[], sweep: Sweep): Promise<void> {
    let highest = NO_MARK;
    for (const [key, mark] of await this.#lock(tx, keys)) {
      if (!isUnused(mark, sweep)) continue;
      if (mark) highest = Math.max(highest, highestToken(mark));
      await this.#adapter.deleteMark!(tx, key);
    }
    if (highest === NO_MARK) return;
    const floor = await this.#adapter.lockMark(tx, FLOOR);
    if (!floor || parseToken(floor) < highest)
      await this.#adapter.saveMark(tx, FLOOR, `${highest}`);
  }

  /** Every transaction locks in the order of the keys, so that no two wait for each other. */
  async #lock(tx: Tx, keys: readonly string[]): Promise<Map<string, Mark | undefined>> {
    const marks = new Map<string, Mark | undefined>();
    for (const key of [...keys].sort())
      marks.set(key, parseMark(await this.#adapter.lockMark(tx, key)));
    return marks;
  }

  /** A guard without `forgetAfter` reads the floor too, because another guard may forget marks. */
  async #readFloor(tx: Tx): Promise<Mark | undefined> {
    const floor = await this.#adapter.readMark(tx, FLOOR);
    return floor ? { token: parseToken(floor), isFloor: true } : undefined;
  }
}

function testKey(grant: LockGrant): string {
  return markKey({ ...grant, resource: `.holdfast/test//${grant.resource}` });
}

function isUnused(mark: Mark | undefined, { beforeMs, tokenMax }: Sweep): boolean {
  return !mark || ((mark.atMs ?? 0) < beforeMs && highestToken(mark) <= tokenMax);
}
