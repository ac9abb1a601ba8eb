/**
 * Aborts the transactions of dead and frozen processes, which MongoDB would otherwise keep open for
 * more than a minute. The server doesn't reveal which transaction has locked a document, so each
 * transaction first announces its locks in a record that's written outside the transaction.
 *
 * Each session has one record, which its next transaction overwrites. An outdated record is
 * harmless, because an abort targets a specific transaction number. All timestamps come from the
 * server's clock.
 *
 * We write records with `updateMany` because it's never a retryable write. The server logs
 * retryable writes per session, and the driver reuses sessions. If the next transaction's snapshot
 * missed that log entry, its commit would fail with a conflict.
 */

import { COMMAND_SETTINGS, type Collection, type Db } from '../../backend/mongodb/driver.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { highestToken } from '../../guard/marks/mark.ts';
import { parseMark } from '../../guard/marks/mark-text.ts';
import { isTestBackendId } from '../../test-backend-id.ts';
import { MARKS, type MarkRow, openCollection, SESSIONS } from './clients.ts';
import { abortTransaction, type TransactionId } from './session.ts';

export interface Claim {
  readonly key: string;
  readonly grant: LockGrant;
}

interface SessionRecord extends TransactionId {
  readonly locks: readonly {
    readonly key: string;
    readonly token: LockGrant['token'];
    readonly backendId: string;
  }[];
  /**
   * The tags of the jobs, effects, and `withIdempotencyKey` calls whose rows the transaction locks.
   */
  readonly tags: readonly string[];
  readonly user: string;
  readonly recordedAt: Date;
  readonly aliveAt: Date;
  /** Null if the application started the transaction, because it doesn't send keep-alives. */
  readonly idleMs: number | null;
  /**
   * The database users that have already tried to abort this transaction, and don't need to try
   * again. It's tracked per user because a transaction always looks finished to any user but its
   * owner.
   */
  readonly endedFor: readonly string[];
}

/** How long an abort waits for a running operation, before and after we kill that operation. */
const RUNNING_MS_MAX = 50;
const STOPPING_MS_MAX = 1_000;

export class Evictor {
  readonly #db: Db;
  readonly #records: Collection<SessionRecord>;
  readonly #user: string;
  #endingIdle: Promise<unknown> | undefined;

  constructor(db: Db) {
    this.#db = db;
    this.#records = openCollection(db, SESSIONS);
    this.#user = db.client.options.credentials?.username ?? '';
  }

  /**
   * Adds locks and tags to a transaction's record. Call this before locking the corresponding
   * documents.
   */
  record(
    { _id, number }: TransactionId,
    { claims, tags }: { readonly claims: readonly Claim[]; readonly tags: readonly string[] },
    idleMs: number | undefined,
  ): Promise<unknown> {
    const added = claims.map(({ key, grant }) => ({
      key,
      token: grant.token,
      backendId: grant.backendId ?? '',
    }));
    const extend = (field: string, $literal: readonly unknown[]) => ({
      $setUnion: [{ $cond: [{ $eq: ['$number', number] }, field, []] }, { $literal }],
    });
    const $set = {
      number,
      locks: extend('$locks', added),
      tags: extend('$tags', tags),
      user: { $literal: this.#user },
      recordedAt: '$$NOW',
      aliveAt: '$$NOW',
      idleMs: idleMs ?? null,
      endedFor: [],
    };
    return this.#records.updateMany({ _id }, [{ $set }], { upsert: true });
  }

  keepAlive(id: TransactionId): Promise<unknown> {
    return this.#records.updateMany(id, [{ $set: { aliveAt: '$$NOW', endedFor: [] } }]);
  }

  /**
   * Aborts other transactions that have held one of these locks for at least `graceMs` with an
   * older token.
   */
  async endOlder(own: TransactionId, claims: readonly Claim[], graceMs: number): Promise<void> {
    const grants = new Map(claims.map(({ key, grant }) => [key, grant]));
    const records = await this.#find({
      _id: { $ne: own._id },
      'locks.key': { $in: [...grants.keys()] },
      $expr: hasPassed('$recordedAt', graceMs),
    });
    const older = records.filter((record) => isSuperseded(record, grants));
    if (older.length === 0 || (await this.#isStale(grants))) return;
    await Promise.all(
      older.map(async (record) => {
        if (await this.#abort(record, RUNNING_MS_MAX)) return;
        if (await this.#stopOperation(record)) await this.#abort(record, STOPPING_MS_MAX);
      }),
    );
  }

  /**
   * Aborts the transactions with this tag. Returns false if one belongs to another database user,
   * even though it may already be over. The records are left unchanged, because a transaction may
   * have written its record without having started yet.
   */
  async endTagged(tag: string): Promise<boolean> {
    const records = await this.#records.find({ tags: tag }).toArray();
    const own = records.filter(({ user }) => user === this.#user);
    await Promise.all(
      own.map(async (record) => {
        if ((await abortTransaction(this.#db, record, RUNNING_MS_MAX)) !== 'busy') return;
        if (await this.#stopOperation(record))
          await abortTransaction(this.#db, record, STOPPING_MS_MAX);
      }),
    );
    return own.length === records.length;
  }

  /**
   * Aborts idle transactions, since MongoDB has no idle timeout. Like the timeout in other
   * databases, this spares a transaction that's running an operation.
   */
  endIdle(): Promise<unknown> {
    this.#endingIdle ??= this.#find({
      idleMs: { $ne: null },
      $expr: hasPassed('$aliveAt', '$idleMs'),
    })
      .then((records) =>
        Promise.allSettled(records.map((record) => this.#abort(record, RUNNING_MS_MAX))),
      )
      .finally(() => {
        this.#endingIdle = undefined;
      });
    return this.#endingIdle;
  }

  #find(filter: object): Promise<SessionRecord[]> {
    return this.#records.find({ ...filter, endedFor: { $ne: this.#user } }).toArray();
  }

  /**
   * Checks whether any of our own grants is stale. Grants from a test backend are skipped, because
   * these marks belong to the application.
   */
  async #isStale(grants: ReadonlyMap<string, LockGrant>): Promise<boolean> {
    const rows = await openCollection<MarkRow>(this.#db, MARKS)
      .find({ _id: { $in: [...grants.keys()] } })
      .toArray();
    return rows.some((row) => {
      const [mark, grant] = [parseMark(row.mark), grants.get(row._id)!];
      return mark && !isTestBackendId(grant.backendId) && highestToken(mark) > grant.token;
    });
  }

  /** Returns false if the session is busy with an operation. */
  async #abort(record: SessionRecord, waitMs: number): Promise<boolean> {
    if ((await abortTransaction(this.#db, record, waitMs)) === 'busy') return false;
    const { _id, number, aliveAt } = record;
    await this.#records.updateMany(
      { _id, number, aliveAt },
      { $addToSet: { endedFor: this.#user } },
    );
    return true;
  }

  /**
   * Kills the transaction's running operation, and returns whether there was one. A commit is
   * allowed to finish, so that its outcome is known.
   */
  async #stopOperation({ _id, number }: TransactionId): Promise<boolean> {
    const admin = this.#db.admin();
    const $match = {
      'lsid.id': _id,
      'transaction.parameters.txnNumber': number,
      'command.commitTransaction': { $exists: false },
    };
    const pipeline = [{ $currentOp: { idleSessions: false, localOps: true } }, { $match }];
    const { cursor } = await admin.command<{ cursor: { firstBatch: { opid: unknown }[] } }>(
      { aggregate: 1, pipeline, cursor: {} },
      COMMAND_SETTINGS,
    );
    for (const { opid } of cursor.firstBatch)
      await admin.command({ killOp: 1, op: opid }, COMMAND_SETTINGS);
    return cursor.firstBatch.length > 0;
  }
}

/** Checks that for every lock we both want, the record has an older token from the same backend. */
function isSuperseded({ locks }: SessionRecord, grants: ReadonlyMap<string, LockGrant>): boolean {
  return locks.every(({ key, token, backendId }) => {
    const grant = grants.get(key);
    return !grant || (isComparable(backendId, grant.backendId) && token < grant.token);
  });
}

/**
 * As in the token check, a grant without a backend ID is assumed to come from the pinned backend.
 * Test backends are never pinned.
 */
function isComparable(recorded: string, own = ''): boolean {
  return recorded === own || (!(recorded && own) && !isTestBackendId(recorded || own));
}

function hasPassed(since: string, ms: number | string): object {
  return { $lte: [{ $add: [since, ms] }, '$$NOW'] };
}
