/**
 * Ends the transactions of dead and frozen processes, which MongoDB would keep for more than a minute. The server does not
 * tell which transaction has locked a document. So each transaction first writes a record, outside itself.
 *
 * A session has one record, which its next transaction overwrites. A record that is out of date does no harm, because an
 * abort names the number of the transaction. All times are those of the server.
 *
 * Records are written with `updateMany`, which is never a retryable write. The server notes such a write for its session,
 * which the driver reuses. If the snapshot of the next transaction misses that note, its commit fails with a conflict.
 */
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { highestToken } from '../../guard/marks/mark.ts';
import { parseMark } from '../../guard/marks/mark-text.ts';
import { isTestBackendId } from '../../test-backend-id.ts';
import {
  COMMAND_SETTINGS,
  type Collection,
  type Db,
  MARKS,
  type MarkRow,
  openCollection,
  SESSIONS,
} from './clients.ts';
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
  /** The tags of the jobs, effects and `withIdempotencyKey` calls whose rows it locks. */
  readonly tags: readonly string[];
  readonly user: string;
  readonly recordedAt: Date;
  readonly aliveAt: Date;
  /** Null in a transaction of the application, which sends no keep-alives. */
  readonly idleMs: number | null;
  /** The database users that need not abort this transaction again. To each user, those of the others seem ended. */
  readonly endedFor: readonly string[];
}

/** How long an abort waits for a running operation, and for one that has been told to stop. */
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

  /** Adds claims and tags to the record of a transaction, which must do so before it locks their documents. */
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

  /** Ends the other transactions that have had one of these locks for `graceMs`, under an older grant. */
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
   * Ends the transactions with this tag. Returns false if one belongs to another user, although it may have ended.
   * Their records stay as they are, because a transaction may have written its record and not have begun yet.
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

  /** Stands in for the idle limit that MongoDB lacks. Like that of other databases, it spares a running operation. */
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

  /** The grant of a test is never compared with these marks, which belong to the application. */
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

  /** Returns whether this transaction was running an operation. A commit may finish, so that its outcome is known. */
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

/** Whether the record has an older grant of the same backend, for every lock that both want. */
function isSuperseded({ locks }: SessionRecord, grants: ReadonlyMap<string, LockGrant>): boolean {
  return locks.every(({ key, token, backendId }) => {
    const grant = grants.get(key);
    return !grant || (isComparable(backendId, grant.backendId) && token < grant.token);
  });
}

/** As for marks, a grant that names no backend is taken to be of the pinned one. That of a test is never pinned. */
function isComparable(recorded: string, own = ''): boolean {
  return recorded === own || (!(recorded && own) && !isTestBackendId(recorded || own));
}

function hasPassed(since: string, ms: number | string): object {
  return { $lte: [{ $add: [since, ms] }, '$$NOW'] };
}
