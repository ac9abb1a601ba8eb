/**
 * The engine for PostgreSQL. Many processes can share one database, and no session state is needed.
 *
 * Requests are sent in batches (`request-batcher.ts`). Each batch is one message (`exchange.ts`), which
 * functions in the database evaluate (`sql/procedures.ts`). Watches follow the log (`follower.ts`). Leases expire
 * by the clock of the database; the clock of this process only decides when to check.
 */
import { abortable } from '../../base/abort.ts';
import { type Clock, inBackground, sleep, waitAtMost } from '../../base/clock.ts';
import type { Random } from '../../base/random.ts';
import type {
  CallOptions,
  Capabilities,
  Kv,
  Operator,
  RaiseOptions,
  Status,
} from '../../kv/contract.ts';
import {
  LEASE_ID_MAX,
  LEASE_TTL_MS_MAX,
  type LeaseGrant,
  type LeaseGrantRequest,
  type LeaseInfo,
  type LeaseRenewal,
} from '../../kv/model/lease.ts';
import { keyAfter } from '../../kv/model/range.ts';
import { ALARM_NAMES } from '../../kv/model/status.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { flattenTxn, mayWrite } from '../../kv/model/txn-contents.ts';
import { refusedWatch } from '../../kv/model/watch/queue.ts';
import { refusalOfWatch, type Watch, type WatchRequest } from '../../kv/model/watch/watch.ts';
import { checkRange, checkTxn } from '../../kv/mvcc/check.ts';
import { addToHash, HASH_OF_NOTHING } from '../../kv/mvcc/layout.ts';
import { abortError, engineClosed, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkRaise } from '../../model/new-history.ts';
import type { Driver } from './driver.ts';
import { decodeRange, decodeResults, encodeRange, encodeTxn, type Json, unhex } from './encode.ts';
import type { Answer, Exchange } from './exchange.ts';
import { Follower } from './follower.ts';
import { accept, type ItemAnswer } from './item-answer.ts';
import { type Reply, RequestBatcher } from './request-batcher.ts';
import { Sweeper } from './sweeper.ts';

export interface PostgresEngineOptions {
  readonly driver: Driver;
  readonly exchange: Exchange;
  readonly capabilities: Capabilities;
  readonly schema: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly callTimeoutMs: number;
  readonly pollMs: number;
  readonly retainRevisions: number;
  readonly progressIntervalMs: number;
}

/**
 * The time between two polls while notifications work. It is short enough that the sweeper need not send
 * requests of its own.
 */
const NOTIFIED_POLL_MS = 450;
const LISTEN_AGAIN_MS = 1_000;
const RETAIN_SLACK = 1.25;
const CLOSE_MS_MAX = 1_000;
const ALARMS = { 'no-space': 1, corrupt: 2 } as const;

export class PostgresEngine implements Kv {
  readonly capabilities: Capabilities;
  readonly operator: Operator;
  readonly #options: PostgresEngineOptions;
  readonly #exchange: Exchange;
  readonly #writes: RequestBatcher;
  readonly #reads: RequestBatcher;
  readonly #follower: Follower;
  readonly #sweeper: Sweeper;
  readonly #closing = new AbortController();
  #closed: Promise<void> | undefined;
  #stopListening: () => Promise<void> = async () => {};
  #tidying: Promise<void> | undefined;
  #cancelTick: () => void = () => {};

  constructor(options: PostgresEngineOptions) {
    const { exchange, clock, random, callTimeoutMs } = options;
    this.#options = options;
    this.#exchange = exchange;
    this.capabilities = options.capabilities;
    const shared = { exchange, clock, random, callTimeoutMs };
    this.#writes = new RequestBatcher({ ...shared, procedure: 'apply', concurrency: 1 });
    this.#reads = new RequestBatcher({ ...shared, procedure: 'read', concurrency: 3 });
    this.#follower = new Follower({
      exchange,
      clock,
      pollMs: options.pollMs,
      notifiedPollMs: NOTIFIED_POLL_MS,
    });
    this.#sweeper = new Sweeper({
      clock,
      random,
      sweep: async () => (await this.#write({ o: 'sweep' })).head,
      ask: () => exchange.ask('read', { items: [] }),
    });
    exchange.onAnswer((answer) => this.#onAnswer(answer));
    this.operator = this.#operator();
    this.#sweeper.start();
    this.#scheduleTick();
    void this.#listen();
  }

  async range(request: RangeRequest, call: CallOptions = {}): Promise<RangeResult> {
    this.#enter();
    checkRange(request);
    const { head, answer } = await this.#read(encodeRange(request), call);
    return { header: headerOf(head), ...decodeRange(answer) };
  }

  async txn(request: TxnRequest, call: CallOptions = {}): Promise<TxnResult> {
    this.#enter();
    checkTxn(request, this.capabilities);
    const json = encodeTxn(request);
    // The function for reads does not support nested transactions.
    const { head, answer } =
      mayWrite(request) || json.n
        ? await this.#write(json, call, valueBytes(request))
        : await this.#read(json, call);
    const succeeded = answer.ok === true;
    const taken = (succeeded ? request.success : request.failure) ?? [];
    return {
      header: { revision: answer.h ?? head.h, era: head.era },
      succeeded,
      results: decodeResults(taken, answer.o ?? []),
    };
  }

  watch(request: WatchRequest, { signal }: CallOptions = {}): Watch {
    const aborted = signal?.aborted ? abortError(signal, 'rejected') : undefined;
    const refusal = (this.#closed && engineClosed()) ?? aborted ?? refusalOfWatch(request);
    if (refusal) return refusedWatch(refusal);
    return this.#follower.watch(request).queue.failOnAbort(signal);
  }

  async grantLease(request: LeaseGrantRequest, call: CallOptions = {}): Promise<LeaseGrant> {
    this.#enter();
    const id = request.id ? checkLeaseId(request.id, true) : randomLeaseId(this.#options.random);
    const ttlMs = this.#grantedTtl(request.ttlMs);
    const { head } = await this.#write({ o: 'grant', id: String(id), ttl: ttlMs }, call);
    return { header: headerOf(head), id, ttlMs };
  }

  async keepAlive(id: LeaseId, call: CallOptions = {}): Promise<LeaseRenewal> {
    this.#enter();
    const { head, answer } = await this.#write({ o: 'alive', id: String(checkLeaseId(id)) }, call);
    return { header: headerOf(head), id, ttlMs: answer.ttl ?? 0 };
  }

  async revokeLease(id: LeaseId, call: CallOptions = {}): Promise<Header> {
    this.#enter();
    const { head, answer } = await this.#write({ o: 'revoke', id: String(checkLeaseId(id)) }, call);
    return { revision: answer.h ?? head.h, era: head.era };
  }

  async leaseInfo(
    id: LeaseId,
    call: CallOptions & { readonly keys?: boolean } = {},
  ): Promise<LeaseInfo> {
    this.#enter();
    const json = { o: 'lease', id: String(checkLeaseId(id)), ...(call.keys && { keys: 1 }) };
    const { head, answer } = await this.#read(json, call);
    return {
      header: headerOf(head),
      id,
      grantedTtlMs: answer.ttl ?? 0,
      remainingTtlMs: answer.left ?? 0,
      ...(call.keys && { keys: (answer.keys ?? []).map(unhex) }),
    };
  }

  async compact(
    revision: Revision,
    call: CallOptions & { readonly physical?: boolean } = {},
  ): Promise<Header> {
    this.#enter();
    // Watches of this process first read the events that the compaction would remove.
    await this.#follower.reach(Math.min(revision, this.#exchange.header.revision), 1_000);
    const { head } = await this.#write({ o: 'compact', v: clamp(revision) }, call);
    const { physical = false, signal } = call;
    const tidied = this.#tidy(physical);
    if (!physical) return headerOf(head);
    await abortable(tidied, signal).catch(() => {
      throw abortError(signal!, 'unknown');
    });
    return headerOf(head);
  }

  async raiseEra(era: number, call: RaiseOptions = {}): Promise<Header> {
    this.#enter();
    const { signal, above = 0 } = call;
    checkRaise(era, above);
    const onFailure = this.#exchange.beforeRaise(era);
    try {
      return headerOf((await this.#write({ o: 'era', v: era, above }, call)).head);
    } catch (error) {
      onFailure();
      if (!HoldfastError.is(error, 'era-regressed')) throw error;
    }
    const wanted = Math.max(era, this.#exchange.eraWanted);
    checkRaise(wanted);
    // `blind`, because only this request must work on a store that was restored.
    const raise = {
      o: 'era',
      v: wanted,
      above: Math.max(above, this.#exchange.header.revision),
      lost: 1,
    };
    const { head } = await this.#writes.submit(raise, { signal, blind: true });
    this.#exchange.accept(head);
    return headerOf(head);
  }

  async status(call: CallOptions = {}): Promise<Status> {
    this.#enter();
    const { head, answer } = await this.#read({ o: 'status' }, call, true);
    const bits = answer.alarms ?? 0;
    const alarms = ALARM_NAMES.filter((name) => bits & ALARMS[name]);
    const clusterId = BigInt(head.c);
    const sizeBytes = answer.size ?? 0;
    return {
      header: headerOf(head),
      clusterId,
      memberId: clusterId,
      leader: clusterId,
      term: BigInt(head.era),
      compactRevision: head.compacted,
      version: `PostgreSQL ${Math.floor(Number(answer.version) / 10_000)}`,
      sizeBytes,
      sizeInUseBytes: sizeBytes,
      alarms,
    };
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  async #close(): Promise<void> {
    const error = engineClosed();
    this.#closing.abort(error);
    this.#cancelTick();
    this.#sweeper.stop();
    this.#follower.failAll(error);
    this.#writes.close(error);
    this.#reads.close(error);
    const { clock, driver } = this.#options;
    const ended = this.#stopListening()
      .then(() => Promise.all([this.#writes.settled(), this.#reads.settled(), this.#tidying]))
      .then(() => driver.close())
      .catch(() => {});
    // If the database does not answer, closing the connections can take longer.
    await waitAtMost(clock, CLOSE_MS_MAX, ended);
  }

  #enter(): void {
    if (this.#closed) throw engineClosed();
  }

  async #write(json: Json, call: CallOptions = {}, bytes = 0): Promise<Reply<ItemAnswer>> {
    const { signal } = call;
    const options = { signal, bytes, isUrgent: json.o === 'alive' };
    return accept(await this.#writes.submit<ItemAnswer>(json, options), json);
  }

  async #read(json: Json, { signal }: CallOptions, blind = false): Promise<Reply<ItemAnswer>> {
    return accept(await this.#reads.submit<ItemAnswer>(json, { signal, blind }), json);
  }

  /** Uses the newest revision and the time until the next lease expires, which are in every answer. */
  #onAnswer(answer: Answer): void {
    this.#sweeper.onAnswer(answer.due);
    this.#follower.noteRevision(answer.h);
    this.#retain(answer);
  }

  #retain({ h, compacted }: Answer): void {
    const { retainRevisions } = this.#options;
    if (retainRevisions === 0 || this.#tidying || this.#closed) return;
    if (h - compacted <= retainRevisions * RETAIN_SLACK) return;
    void this.#tidy(false, async () => {
      await this.#write({ o: 'compact', v: h - retainRevisions });
    });
  }

  /** Removes compacted history in steps, without the lock that writes need. */
  #tidy(whole: boolean, first: () => Promise<void> = async () => {}): Promise<void> {
    const work = async (): Promise<void> => {
      await first();
      for (let answer: string | null = 'more'; answer !== 'done'; ) {
        if (this.#closing.signal.aborted) return;
        const sql = `select ${this.#options.schema}.tidy_v4() as result`;
        answer = await this.#exchange.run(sql, this.#closing.signal);
        if (answer !== 'busy') continue;
        // Another process is doing this. Only a physical compaction must wait for it.
        if (!whole) return;
        await sleep(this.#options.clock, 20, this.#closing.signal);
      }
    };
    // After a failure, the next compaction removes the rest.
    const tidied = (this.#tidying ?? Promise.resolve())
      .then(work)
      .catch(() => {})
      .finally(() => {
        if (this.#tidying === tidied) this.#tidying = undefined;
      });
    this.#tidying = tidied;
    return tidied;
  }

  /** Keeps a connection open for notifications. Without one the follower polls more often. */
  async #listen(): Promise<void> {
    const { driver, schema, clock } = this.#options;
    const { signal } = this.#closing;
    while (driver.listen && !signal.aborted) {
      let lost = (): void => {};
      const over = new Promise<void>((resolve) => {
        lost = resolve;
      });
      try {
        const stop = await driver.listen(schema, {
          onNotify: () => this.#follower.wake(),
          onLost: () => lost(),
        });
        this.#stopListening = stop;
        if (signal.aborted) return await stop();
        this.#follower.setNotified(true);
        await abortable(over, signal);
        this.#follower.setNotified(false);
      } catch {
        // The database cannot be reached. The follower handles that itself.
      }
      await sleep(inBackground(clock), LISTEN_AGAIN_MS, signal).catch(() => {});
    }
  }

  #grantedTtl(ttlMs: number): number {
    if (!Number.isFinite(ttlMs)) {
      throw invalidArgument(`a lease cannot live ${ttlMs} ms`);
    }
    if (ttlMs > LEASE_TTL_MS_MAX) {
      const message = `a time to live of ${ttlMs} ms is beyond ${LEASE_TTL_MS_MAX} ms`;
      throw new HoldfastError('lease-ttl-too-large', message);
    }
    return Math.max(this.capabilities.leaseTtlMsMin, Math.ceil(ttlMs));
  }

  #scheduleTick(): void {
    const { clock, progressIntervalMs, random } = this.#options;
    const atMs = clock.now() + progressIntervalMs * (1 + random.next() / 10);
    const onTick = (): void => {
      this.#follower.tick();
      this.#scheduleTick();
    };
    this.#cancelTick = clock.wakeAt(atMs, onTick, true);
  }

  #operator(): Operator {
    const alarm = async (v: number, on: boolean): Promise<void> => {
      this.#enter();
      await this.#write({ o: 'alarm', v, ...(on && { on: 1 }) });
    };
    return {
      leases: async () => {
        this.#enter();
        const { answer } = await this.#read({ o: 'leases' }, {});
        return (answer.ids ?? []).map(BigInt);
      },
      arm: (name) => alarm(ALARMS[name], true),
      disarm: (name) => alarm(ALARMS[name], false),
      hash: (revision) => this.#hash(revision ?? 0),
      backup: () => {
        const message = 'back up the database with its own tools (pg_dump, a base backup)';
        throw new HoldfastError('unsupported', message);
      },
    };
  }

  /** Computes the same checksum as the other engines, page by page. */
  async #hash(
    wanted: Revision,
  ): Promise<{ hash: number; revision: Revision; compactRevision: Revision }> {
    const { header } = await this.range({ ...EVERYTHING, revision: wanted, limit: 1 });
    const revision = wanted > 0 ? wanted : header.revision;
    let hash = HASH_OF_NOTHING;
    for (let key: Uint8Array | undefined = EVERYTHING.key; key; ) {
      const page: RangeResult = await this.range({ ...EVERYTHING, key, revision, limit: 1_000 });
      for (const kv of page.kvs) hash = addToHash(hash, kv);
      const last = page.kvs[page.kvs.length - 1];
      key = page.more && last ? keyAfter(last.key) : undefined;
    }
    const { compactRevision } = await this.status();
    return { hash, revision, compactRevision };
  }
}

const EVERYTHING = { key: Uint8Array.of(0), end: Uint8Array.of(0) };

function headerOf(head: Answer): Header {
  return { revision: head.h, era: head.era };
}

/**
 * Checks a lease id. An impossible id is an invalid argument in a grant, and otherwise a lease that does not
 * exist.
 */
function checkLeaseId(id: LeaseId, granting = false): LeaseId {
  if (id > 0n && id <= LEASE_ID_MAX) return id;
  const code = granting ? 'invalid-argument' : 'lease-not-found';
  throw new HoldfastError(code, `${id} is not a lease id`);
}

function randomLeaseId(random: Random): LeaseId {
  let id = 0n;
  for (const byte of random.bytes(8)) id = id * 256n + BigInt(byte);
  const positive = id & LEASE_ID_MAX;
  return positive === 0n ? 1n : positive;
}

function valueBytes(request: TxnRequest): number {
  let bytes = 0;
  for (const operation of flattenTxn(request).operations) {
    if (operation.type === 'put') bytes += operation.value?.length ?? 0;
  }
  return bytes;
}

function clamp(revision: Revision): number {
  if (Number.isInteger(revision)) return Math.max(-1, Math.min(2 ** 53, revision));
  throw invalidArgument(`${revision} is not a revision`);
}
