/**
 * Manages an adapter's table, which holds a high-water mark for each lock, the pinned backend ID,
 * and the floor (the highest token among all pruned marks). A transaction only locks its own marks,
 * so holders of different locks never wait for each other.
 */

import { isDeepStrictEqual } from 'node:util';
import { NO_MARK } from '../../guard/fence.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { type Access, ensureComparable, highestToken, type Mark } from '../../guard/marks/mark.ts';
import { markKey, parseMark, raiseMark } from '../../guard/marks/mark-text.ts';
import type { Sweep } from '../../guard/marks/pruning.ts';
import { parseToken } from '../../model/token.ts';
import { isTestBackendId } from '../../test-backend-id.ts';
import type { DialectHost, Text, Texts } from '../dialect.ts';
import type { TokenCheck } from '../transaction.ts';
import type { BuiltInAdapter, WantedMark } from './built-in.ts';
import { createTexts, inKeyOrder } from './texts.ts';

export const BACKEND_ID = 'backend-id';
export const FLOOR = 'floor';
const MARK_KEY = /^[0-9a-f]{64}$/;
/** Limits how long a sweep keeps rows locked. */
const PAGE_ROWS = 100;

interface RaiseOptions {
  readonly access: Access;
  readonly isEager: boolean;
  readonly shouldPin?: boolean;
}

export class Marks<Tx> {
  /** The pinned backend ID, once this process has seen it committed. */
  backendId: string | undefined;
  readonly #adapter: BuiltInAdapter<Tx>;
  readonly #verifier: GrantVerifier;
  readonly #refreshMs: number | undefined;

  constructor(adapter: BuiltInAdapter<Tx>, { verifier, pruning }: DialectHost) {
    this.#adapter = adapter;
    this.#verifier = verifier;
    this.#refreshMs = pruning?.intervalMs;
  }

  needsPin(grant: LockGrant): boolean {
    return grant.backendId !== this.backendId && canBePinned(grant);
  }

  /**
   * Advances the marks at the start of a guarded transaction. A rejection rolls that transaction
   * back, so in the common case we can save the new mark before comparing it. Throws `stale-token`,
   * `token-too-old`, `wrong-lock`, or `lock-lost` if a grant is rejected, and `corrupt` if a mark
   * is damaged.
   */
  raiseFirst(tx: Tx, tokenCheck: TokenCheck, access: Access): Promise<void> {
    const isUsual = access === 'reusable' && !isTestBackendId(tokenCheck.grants[0]!.backendId);
    const canSwap = this.#adapter.lockMarks !== undefined;
    return this.#raise(tx, tokenCheck, { access, isEager: isUsual && canSwap });
  }

  /**
   * Advances the marks in a transaction that's already underway. The backend ID is pinned in the
   * same transaction, because a separate one could end up waiting for it.
   */
  raiseLate(tx: Tx, tokenCheck: TokenCheck): Promise<void> {
    const shouldPin = this.needsPin(tokenCheck.grants[0]!);
    return this.#raise(tx, tokenCheck, { access: 'reusable', isEager: false, shouldPin });
  }

  /** Whether this grant is the newest writer. */
  async isRaised(tx: Tx, grant: LockGrant): Promise<boolean> {
    const key = isTestBackendId(grant.backendId) ? testKey(grant) : markKey(grant);
    return parseMark(await this.#adapter.readMark(tx, key))?.token === grant.token;
  }

  async #raise(
    tx: Tx,
    { grants, graceMs }: TokenCheck,
    { access, isEager, shouldPin }: RaiseOptions,
  ): Promise<void> {
    const verifier = this.#verifier;
    // If we're writing the mark anyway, always refresh its timestamp.
    const refreshMs = isEager ? -Infinity : this.#refreshMs;
    const use = { verifier, access, atMs: verifier.clock.wall(), refreshMs };
    const wanted = grants.map((grant) => ({
      key: markKey(grant),
      grant,
      raised: isEager ? raiseMark(undefined, grant, use) : undefined,
    }));
    // Take all the locks before the first read, because in some databases that read establishes the
    // snapshot.
    const stored = await this.#lock(tx, wanted, graceMs);
    if (shouldPin || (this.#adapter.canChangePin && canBePinned(grants[0]!)))
      await this.#pin(tx, grants[0]!);
    if (isTestBackendId(grants[0]!.backendId)) return await this.#raiseForTest(tx, grants, access);
    const floor = wanted.every(({ key }) => stored.get(key))
      ? undefined
      : await this.#readFloor(tx);
    const changes = new Map<string, string>();
    for (const { key, grant, raised } of wanted) {
      const text = raiseMark(parseMark(stored.get(key)) ?? floor, grant, use);
      if (text && !(raised && isDeepStrictEqual(JSON.parse(text), JSON.parse(raised))))
        changes.set(key, text);
    }
    await this.#save(tx, changes);
  }

  async #pin(tx: Tx, grant: LockGrant): Promise<void> {
    const texts = createTexts(this.#adapter, (request) => request(tx));
    ensureComparable({ backendId: await pinBackendId(texts, grant.backendId!) }, grant);
  }

  /**
   * Checks grants from a test backend against separate high-water marks, which belong to the most
   * recent test. The application's own marks stay locked but unchanged.
   */
  async #raiseForTest(tx: Tx, grants: readonly LockGrant[], access: Access): Promise<void> {
    for (const grant of grants) {
      const key = testKey(grant);
      const stored = parseMark(await this.#adapter.lockMark(tx, key));
      const own = stored?.backendId === grant.backendId ? stored : undefined;
      const text = raiseMark(own, grant, { verifier: this.#verifier, access });
      if (text !== undefined) await this.#adapter.saveMark(tx, key, text);
    }
  }

  async #lock(
    tx: Tx,
    wanted: readonly WantedMark[],
    graceMs: number,
  ): Promise<ReadonlyMap<string, Text>> {
    const adapter = this.#adapter;
    const sorted = inKeyOrder(wanted);
    if (adapter.lockMarks) return await adapter.lockMarks(tx, sorted, graceMs);
    const texts = new Map<string, Text>();
    for (const { key } of sorted) texts.set(key, await adapter.lockMark(tx, key));
    return texts;
  }

  async #save(tx: Tx, texts: ReadonlyMap<string, string>): Promise<void> {
    if (this.#adapter.saveMarks && texts.size > 0) await this.#adapter.saveMarks(tx, texts);
    else for (const [key, text] of texts) await this.#adapter.saveMark(tx, key, text);
  }

  /**
   * We read the floor even without `markRetention`, because another guard may be pruning the same
   * table.
   */
  async #readFloor(tx: Tx): Promise<Mark | undefined> {
    return parseFloor(await this.#adapter.readMark(tx, FLOOR));
  }
}

export function parseFloor(text: Text): Mark | undefined {
  return text ? { token: parseToken(text), isFloor: true } : undefined;
}

export function readBackendId(texts: Texts): Promise<Text> {
  return texts.read(BACKEND_ID);
}

/**
 * Pins this backend ID unless one is already pinned, and returns the pinned ID. Lock the grants'
 * marks first. That evicts older holders, which may have frozen while they had the ID's row locked.
 */
export async function pinBackendId(texts: Texts, backendId: string): Promise<string> {
  const pinned = (await texts.read(BACKEND_ID)) ?? (await texts.lock(BACKEND_ID));
  if (!pinned) await texts.save(BACKEND_ID, backendId);
  return pinned || backendId;
}

/**
 * Finds the unused marks in one page of the table, in key order. `last` is undefined on the final
 * page.
 */
export async function findUnused(
  texts: Texts,
  after: string,
  sweep: Sweep,
): Promise<{ keys: string[]; last: string | undefined }> {
  const rows = await texts.list(after, PAGE_ROWS);
  const unused = rows.filter(
    ([key, mark]) => MARK_KEY.test(key) && isUnused(parseMark(mark), sweep),
  );
  const last = rows[PAGE_ROWS - 1]?.[0];
  return { keys: unused.map(([key]) => key), last };
}

/**
 * Deletes marks and raises the floor to cover them. Skips any mark that has been used since
 * `findUnused`.
 */
export async function pruneMarks(
  texts: Texts,
  keys: readonly string[],
  sweep: Sweep,
): Promise<void> {
  let highest = NO_MARK;
  for (const key of keys) {
    const mark = parseMark(await texts.lock(key));
    if (!isUnused(mark, sweep)) continue;
    if (mark) highest = Math.max(highest, highestToken(mark));
    await texts.delete(key);
  }
  if (highest === NO_MARK) return;
  const floor = await texts.lock(FLOOR);
  if (!floor || parseToken(floor) < highest) await texts.save(FLOOR, `${highest}`);
}

function canBePinned({ backendId }: LockGrant): boolean {
  return Boolean(backendId) && !isTestBackendId(backendId);
}

function testKey(grant: LockGrant): string {
  return markKey({ ...grant, resource: `.holdfast/test//${grant.resource}` });
}

function isUnused(mark: Mark | undefined, { beforeMs, tokenMax }: Sweep): boolean {
  return !mark || ((mark.atMs ?? 0) < beforeMs && highestToken(mark) <= tokenMax);
}
