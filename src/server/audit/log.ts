/**
 * The audit log: one hash chain in the store that grants the locks, shared by all servers.
 *
 *   \0audit                 the head: number and hash of the newest entry
 *   \0audit/<seq, 16 hex>   the entries, each as a line of JSON
 *
 * Each write compares the head in the same transaction, so the chain has no gap and no branch.
 * Each kind of act has its own method:
 *
 *   inSameTransaction   the act is a transaction, and the entry is part of it
 *   begin               the act is not a transaction: one entry before it, one after it
 *   note                the act has already happened: a refusal, or a forced release
 */
import { createHash } from 'node:crypto';
import { type Bytes, concatBytes, equalBytes, text, utf8 } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { SerialQueue } from '../../base/collections/serial-queue.ts';
import type { Engine } from '../../engine/contract.ts';
import { pruned } from '../../model/audit/chain.ts';
import {
  type AuditAct,
  type AuditEntry,
  ERA_ACT,
  linked,
  NO_HASH,
  PRUNE_ACT,
  readEntry,
  type Sha256,
  UNKNOWN_ACTOR,
  writeEntry,
} from '../../model/audit/entry.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { prefixEnd } from '../../model/range.ts';
import type { Header } from '../../model/transaction.ts';
import type { MakeTxnAddition, TxnAddition } from './txn-addition.ts';

/** `\0audit`. No client and no tenant can access keys that start with a zero byte. */
export const AUDIT_KEY: Bytes = Uint8Array.of(0, 0x61, 0x75, 0x64, 0x69, 0x74);
const ENTRIES: Bytes = concatBytes(AUDIT_KEY, utf8('/'));

/** Attempts while other servers write at the same time. In each round one server succeeds. */
const ATTEMPTS_MAX = 64;
/** Entries that are kept in memory while the store refuses them; further ones are only counted. */
const PENDING_MAX = 256;
/** Pending entries written in one transaction. */
const PENDING_BATCH = 32;

const sha256: Sha256 = (bytes) => createHash('sha256').update(bytes).digest();

export interface AuditHead {
  readonly seq: number;
  readonly hash: string;
  /** Rises with each restore from a backup, so that tokens keep rising. */
  readonly era: number;
  /** Number of the oldest entry that has not been pruned. */
  readonly first: number;
}

/** An act to record. The log adds the time and defaults for missing fields. */
export type AuditActInit = Partial<AuditAct> & { readonly act: string };

/** Records the end of an act. */
export type EndAct = (result: Pick<AuditAct, 'outcome'> & { reason?: string }) => Promise<void>;

export interface AuditLogOptions {
  readonly engine: Engine;
  readonly clock: Clock;
  readonly server: string;
  /** Called when entries could not be written. */
  readonly onFailure: (message: string, reason: string) => void;
}

interface StoredHead {
  readonly head: AuditHead;
  readonly modRevision: number;
  readonly header: Header;
}

const EMPTY_HEAD: AuditHead = { seq: 0, hash: NO_HASH, era: 0, first: 1 };

export class AuditLog {
  readonly #options: AuditLogOptions;
  readonly #queue = new SerialQueue();
  #pending: AuditAct[] = [];
  #lost = 0;

  constructor(options: AuditLogOptions) {
    this.#options = options;
  }

  /**
   * For an act that is a transaction: `work` adds the entry to it, so that both commit or neither
   * does.
   */
  inSameTransaction<T>(
    init: AuditActInit,
    work: (makeAddition: MakeTxnAddition) => Promise<T>,
  ): Promise<T> {
    const act = this.#act(init);
    return this.#queue.next(async () => {
      await this.#writePending();
      return work(this.#makeAddition(act));
    });
  }

  /**
   * Like `inSameTransaction`, but does not wait in the queue, so the transaction can conflict with other
   * entries of this server. Call the returned function again for each attempt, with the details
   * (`more`) that are known only then.
   */
  makeAddition(init: AuditActInit): MakeTxnAddition {
    return (more) => this.#makeAddition(this.#act(init))(more);
  }

  #makeAddition(act: AuditAct): MakeTxnAddition {
    return async (more) => {
      const stored = await this.#readHead();
      return buildAddition(stored, this.#link([{ ...act, ...more }], stored));
    };
  }

  /**
   * For an act that is not a transaction. Writes the first entry, with outcome `unknown`, and
   * returns a function that writes the second one, with the result. If the second cannot be
   * written, it stays pending. `remedy` is for acts that can free space: they begin even if the
   * store is too full for the first entry.
   */
  async begin(init: AuditActInit, remedy = false): Promise<EndAct> {
    const firstSeq = await this.#begin(init, remedy);
    return (result) => this.note({ ...init, of: firstSeq, ...result });
  }

  /**
   * Records an act that has happened. If the store refuses the entry, it stays pending. Never
   * throws.
   */
  async note(init: AuditActInit): Promise<void> {
    const act = this.#act(init);
    await this.#queue.next(async () => {
      this.#addPending(act);
      await this.#writePending();
    });
  }

  /** Records that the server runs without an audit log, unless there has never been one. Never throws. */
  async recordDisabled(): Promise<void> {
    try {
      const { head } = await this.head();
      const reason = 'the server runs without an audit log';
      if (head.seq > 0) await this.note({ act: 'audit.off', reason });
    } catch (error) {
      // Do not throw: turning the audit log off is also how a server with a damaged log keeps running.
      const { message } = HoldfastError.from(error);
      this.#options.onFailure('cannot record that the audit log is turned off', message);
    }
  }

  async head(): Promise<{ readonly head: AuditHead; readonly header: Header }> {
    return this.#readHead();
  }

  /** Entries from `from` on, oldest first. */
  async entries(from: number, limit: number): Promise<AuditEntry[]> {
    const range = { key: keyOf(from), end: prefixEnd(ENTRIES) };
    const { kvs } = await this.#options.engine.range({ ...range, limit });
    return kvs.map(({ value }) => {
      const entry = readEntry(text(value));
      if (entry) return entry;
      throw new HoldfastError('corrupt', 'an entry of the audit log is damaged');
    });
  }

  /**
   * Removes the entries before number `before`. A new entry contains the hash of the last removed
   * one, so the chain can still be verified.
   */
  prune(before: number, init: Omit<AuditActInit, 'act'>): Promise<number> {
    return this.#queue.next(async () => {
      await this.#writePending();
      return this.#retry((stored) => this.#prune(stored, before, init));
    });
  }

  async #prune(stored: StoredHead, before: number, init: Omit<AuditActInit, 'act'>) {
    const { first, seq } = stored.head;
    if (before <= first || before > seq + 1) {
      const here = seq === 0 ? 'no entries' : `entries ${first} to ${seq}`;
      throw invalidArgument(`cannot prune the audit log before entry ${before}: it has ${here}`);
    }
    const [last] = await this.entries(before - 1, 1);
    if (last?.seq !== before - 1) throw damaged();
    const act = this.#act({ ...init, act: PRUNE_ACT, ...pruned(before, last.hash) });
    const entries = this.#link([act], stored);
    const { compare, success } = buildAddition(stored, entries, before);
    const remove = { type: 'delete', key: ENTRIES, end: keyOf(before) } as const;
    const { succeeded } = await this.#options.engine.txn({
      compare,
      success: [remove, ...success],
    });
    return succeeded ? before - first : undefined;
  }

  async #begin(init: AuditActInit, remedy: boolean): Promise<number> {
    const act = this.#act({ ...init, outcome: 'unknown' });
    return this.#queue.next(async () => {
      await this.#writePending();
      try {
        return await this.#append([act]);
      } catch (error) {
        if (!remedy || !HoldfastError.is(error, 'no-space')) throw notWritten(error);
        this.#addPending(act);
        this.#options.onFailure('not in the audit log yet: the store is full', act.act);
        return 0;
      }
    });
  }

  #act(init: AuditActInit): AuditAct {
    const now = { wallMs: this.#options.clock.wall() };
    const rest = { subject: '', outcome: 'done', reason: '', times: 1, of: 0 } as const;
    return { ...UNKNOWN_ACTOR, ...rest, ...now, ...init };
  }

  #addPending(act: AuditAct): void {
    if (this.#pending.length < PENDING_MAX) this.#pending.push(act);
    else this.#lost += act.times;
  }

  /** Writes the pending entries, until the store refuses one. */
  async #writePending(): Promise<void> {
    try {
      while (this.#pending.length > 0 || this.#lost > 0) {
        const some = this.#pending.slice(0, PENDING_BATCH);
        const lost = some.length === this.#pending.length ? this.#lost : 0;
        const tail = lost > 0 ? [this.#act({ act: 'audit.lost', times: lost })] : [];
        await this.#append([...some, ...tail]);
        this.#pending = this.#pending.slice(some.length);
        this.#lost -= lost;
      }
    } catch (error) {
      const { message } = HoldfastError.from(error);
      this.#options.onFailure(`${this.#pending.length} entries wait for the audit log`, message);
    }
  }

  /** Returns the number of the last entry. */
  #append(acts: readonly AuditAct[]): Promise<number> {
    const sent: AuditEntry[] = [];
    return this.#retry(async (stored) => {
      // After an unknown outcome, look whether the entry was written.
      for (const entry of sent) if (await this.#isStored(entry)) return entry.seq;
      const entries = this.#link(acts, stored);
      const last = entries.at(-1)!;
      try {
        const { succeeded } = await this.#options.engine.txn(buildAddition(stored, entries));
        return succeeded ? last.seq : undefined;
      } catch (error) {
        if (HoldfastError.from(error).outcome !== 'unknown') throw error;
        sent.push(last);
        return undefined;
      }
    });
  }

  async #retry<T>(attempt: (stored: StoredHead) => Promise<T | undefined>): Promise<T> {
    for (let left = ATTEMPTS_MAX; left > 0; left--) {
      const done = await attempt(await this.#readHead());
      if (done !== undefined) return done;
    }
    const { head } = await this.#readHead();
    // Servers write entries and the head together, so an entry beyond the head means damage.
    if ((await this.entries(head.seq + 1, 1)).length > 0) throw damaged();
    throw new HoldfastError('conflict', 'other servers keep writing the audit log; try again');
  }

  async #isStored(entry: AuditEntry): Promise<boolean> {
    const { kvs } = await this.#options.engine.range({ key: keyOf(entry.seq) });
    return kvs[0] !== undefined && equalBytes(kvs[0].value, utf8(writeEntry(entry)));
  }

  async #readHead(): Promise<StoredHead> {
    const { kvs, header } = await this.#options.engine.range({ key: AUDIT_KEY });
    const [stored] = kvs;
    if (!stored) return { head: EMPTY_HEAD, modRevision: 0, header };
    return { head: decodeHead(stored.value), modRevision: stored.modRevision, header };
  }

  /** Makes the next entries of the chain. If the era has risen, the first one records that. */
  #link(acts: readonly AuditAct[], { head, header }: StoredHead): AuditEntry[] {
    // This server may not know yet that another one raised the era.
    const era = Math.max(header.era, head.era);
    const hasRisen = head.seq > 0 && era > head.era;
    // After a restore, the original store may have continued the previous era.
    const reason = 'later entries of the previous era, if there were any, are not in this chain';
    const eraAct = { act: ERA_ACT, subject: `${head.era} to ${era}`, reason };
    const { server } = this.#options;
    const entries: AuditEntry[] = [];
    let { seq, hash: previous } = head;
    for (const act of hasRisen ? [this.#act(eraAct), ...acts] : acts) {
      const position = { seq: ++seq, era, revision: header.revision, server, previous };
      const entry = linked(act, position, sha256);
      entries.push(entry);
      previous = entry.hash;
    }
    return entries;
  }
}

/** Appends the entries if the head is unchanged and no entry exists beyond it. */
function buildAddition(
  { head, modRevision }: StoredHead,
  entries: readonly AuditEntry[],
  first: number = head.first,
): TxnAddition {
  const { seq, hash, era } = entries.at(-1)!;
  const next: AuditHead = { seq, hash, era, first };
  const free = { key: keyOf(entries[0]!.seq), end: prefixEnd(ENTRIES) };
  return {
    compare: [
      { key: AUDIT_KEY, target: 'mod', result: '=', value: modRevision },
      { ...free, target: 'create', result: '=', value: 0 },
    ],
    success: [
      ...entries.map((entry) => ({
        type: 'put' as const,
        key: keyOf(entry.seq),
        value: utf8(writeEntry(entry)),
      })),
      { type: 'put', key: AUDIT_KEY, value: utf8(JSON.stringify(next)) },
    ],
  };
}

function keyOf(seq: number): Bytes {
  return concatBytes(ENTRIES, utf8(seq.toString(16).padStart(16, '0')));
}

function decodeHead(stored: Bytes): AuditHead {
  try {
    const { seq, hash, era, first } = JSON.parse(text(stored)) as AuditHead;
    if ([seq, era, first].every(Number.isSafeInteger) && /^[0-9a-f]{64}$/.test(hash)) {
      return { seq, hash, era, first };
    }
  } catch {
    // Not JSON: reported below.
  }
  throw damaged();
}

function damaged(): HoldfastError {
  return new HoldfastError('corrupt', 'the audit log is damaged; nothing was dropped or repaired');
}

function notWritten(error: unknown): HoldfastError {
  const { code, message } = HoldfastError.from(error);
  return new HoldfastError(code, `not done, because the audit log cannot be written: ${message}`, {
    cause: error,
  });
}
