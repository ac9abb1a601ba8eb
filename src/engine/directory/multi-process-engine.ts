/**
 * The engine for several processes of one machine that share a directory, without a separate server.
 *
 * The first process owns the directory and serves the others. When it ends or becomes unresponsive, one of
 * the others takes over. Callers notice only a short wait: reads, and writes that were certainly not carried
 * out, are repeated on the next owner. A write with a lost answer has the outcome `unknown`, as on every
 * engine. Watches continue where they were.
 */

import { abortable } from '../../base/abort.ts';
import { refProcess, systemClock, unrefProcess } from '../../base/node/system.ts';
import type {
  CallOptions,
  Capabilities,
  Kv,
  KvMetrics,
  Operator,
  RaiseOptions,
  SynchronousKv,
  WatchOptions,
} from '../../kv/contract.ts';
import { detachLease } from '../../kv/embedded.ts';
import { EtcdKv } from '../../kv/etcd/kv.ts';
import { type FileOptions, fileLimits, type InternalFileOptions } from '../../kv/file/kv.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
  LeaseInfo,
  LeaseRenewal,
} from '../../kv/model/lease.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { mayWrite } from '../../kv/model/txn-contents.ts';
import type { Watch, WatchRequest } from '../../kv/model/watch/watch.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { abortError, engineClosed, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type JoinOptions, joinDirectory, type Loss, type Membership } from './membership.ts';
import { ProcessLeases } from './process-leases.ts';
import { openResumingWatch } from './resuming-watch.ts';

export interface MultiProcessOptions extends FileOptions {
  /**
   * An owner that does not answer for this long is replaced. If it is stopped by a signal, 250 ms are enough.
   * Use a time that is longer than the pauses of a healthy process. @default 5,000
   */
  readonly ownerTimeout?: Duration | undefined;
}

type InternalOptions = MultiProcessOptions & InternalFileOptions;

/** How long a takeover may last after the owner became unresponsive. Calls wait for it. */
const TAKEOVER_MS = 5_000;
const UNRESPONSIVE_MS = 5_000;
/** On a busy machine, a healthy process may pause for this long. */
const UNRESPONSIVE_MS_MIN = 100;
/** A guest limits its concurrent calls, because its renewals and heartbeats wait behind them on one connection. */
const GUEST_READS_MAX = 32;
const OTHER_CALLS_MAX = 256;

/** Whether a call may be repeated after an unknown outcome, or only if it was certainly not carried out. */
type Repeat = 'always' | 'if-rejected';
type Run<T> = (engine: Kv) => Promise<T>;

interface Failed {
  readonly member: Membership;
  readonly error: unknown;
}

export class MultiProcessEngine implements Kv {
  readonly capabilities: Capabilities;
  readonly #path: string;
  readonly #options: InternalOptions;
  readonly #storeId: bigint;
  /** Resolves when this process has joined. `undefined` after a failed attempt; the next call tries again. */
  #joining: Promise<Membership> | undefined;
  /** The current membership; `undefined` while this process is joining. */
  #member: Membership | undefined;
  /** The directory now holds a different store. Joining again could take it over from the processes that use it. */
  #isStoreReplaced = false;
  readonly #leases: ProcessLeases;
  readonly #reads = new ConcurrencyLimit(GUEST_READS_MAX);
  readonly #otherCalls = new ConcurrencyLimit(OTHER_CALLS_MAX);
  readonly #closed = new AbortController();
  #closing: Promise<void> | undefined;

  static async open(path: string, options: InternalOptions = {}): Promise<MultiProcessEngine> {
    return await keepRunning(async () => {
      const member = await joinDirectory(path, joinOptions(options));
      const engine = new MultiProcessEngine(path, options, member);
      await engine.#leases.ready;
      return engine;
    });
  }

  private constructor(path: string, options: InternalOptions, first: Membership) {
    this.#path = path;
    this.#storeId = first.storeId;
    this.#options = options;
    this.#member = first;
    this.#joining = this.#trackMembership(Promise.resolve(first));
    this.#leases = new ProcessLeases(path, this, () => this.#member?.role === 'owner');
    this.capabilities = {
      ...fileLimits(options),
      name: 'file',
      // The protocol between owner and guests has whole seconds, and any process may become a guest.
      leaseTtlMsMin: 1_000,
      leaseTtlMsStep: 1_000,
    };
  }

  bindLease = (lease: LeaseId): Promise<void> => this.#leases.bind(lease);

  detachLease = (lease: LeaseId): Promise<void> => detachLease(this, lease);

  prepareClose = async (): Promise<void> => await this.#member?.engine.prepareClose?.();

  isForwarding = (): boolean => this.#member?.role !== 'owner';

  /** The current role of this process. */
  async role(): Promise<Membership['role']> {
    return (await this.#membership(undefined)).role;
  }

  range(request: RangeRequest, call: CallOptions = {}): Promise<RangeResult> {
    return this.#call('always', call.signal, (engine) =>
      engine.synchronous
        ? engine.range(request, call)
        : this.#reads.run(() => engine.range(request, call), call.signal),
    );
  }

  txn(request: TxnRequest, call: CallOptions = {}): Promise<TxnResult> {
    const repeat = mayWrite(request) ? 'if-rejected' : 'always';
    return this.#call(repeat, call.signal, (engine) =>
      this.#limited(engine, call, () => engine.txn(request, call)),
    );
  }

  watch(request: WatchRequest, { signal, group }: WatchOptions = {}): Watch {
    let used: Membership | undefined;
    return openResumingWatch(request, {
      open: async (from) => {
        used = undefined;
        used = await this.#membership(signal);
        return used.engine.watch(from, { signal, group });
      },
      isGone: (error) => {
        if (this.#closing || signal?.aborted || !isGone(error)) return false;
        // Joining failed after its full timeout, so an immediate retry is no busy loop.
        if (!used) return error.code === 'unavailable';
        this.#replace(used);
        return true;
      },
    });
  }

  grantLease(request: LeaseGrantRequest, call: CallOptions = {}): Promise<LeaseGrant> {
    const { leaseTtlMsStep: step, leaseTtlMsMin: least } = this.capabilities;
    const ttlMs = Math.max(least, Math.ceil(request.ttlMs / step) * step);
    return this.#call('if-rejected', call.signal, (engine) =>
      this.#limited(engine, call, () => engine.grantLease({ ...request, ttlMs }, call)),
    );
  }

  keepAlive(id: LeaseId, call: CallOptions = {}): Promise<LeaseRenewal> {
    return this.#call('always', call.signal, (engine) => engine.keepAlive(id, call));
  }

  revokeLease(id: LeaseId, call: CallOptions = {}): Promise<Header> {
    return this.#call('if-rejected', call.signal, (engine) =>
      this.#limited(engine, call, () => engine.revokeLease(id, call)),
    );
  }

  leaseInfo(id: LeaseId, call: CallOptions & { readonly keys?: boolean } = {}): Promise<LeaseInfo> {
    return this.#call('always', call.signal, (engine) =>
      this.#limited(engine, call, () => engine.leaseInfo(id, call)),
    );
  }

  compact(
    revision: Revision,
    call: CallOptions & { readonly physical?: boolean } = {},
  ): Promise<Header> {
    return this.#call('if-rejected', call.signal, (engine) => engine.compact(revision, call));
  }

  raiseEra(era: number, call: RaiseOptions = {}): Promise<Header> {
    return this.#call('always', call.signal, (engine) => engine.raiseEra(era, call));
  }

  status(call: CallOptions = {}): ReturnType<Kv['status']> {
    return this.#call('always', call.signal, (engine) => engine.status(call));
  }

  /** Works only while this process is the owner. The asynchronous operations handle takeovers. */
  readonly synchronous: SynchronousKv = {
    range: (request) => this.#runSync((owner) => owner.range(request)),
    keepAlive: (id) => this.#runSync((owner) => owner.keepAlive(id)),
  };

  /** Available only while this process is the owner. */
  readonly metrics: KvMetrics = {
    read: () => this.#member?.engine.metrics?.read(),
    onCommit: (listener) => {
      this.#onCommit = listener;
      this.#member?.engine.metrics?.onCommit(listener);
    },
  };
  #onCommit: ((ms: number) => void) | undefined;

  #runSync<T>(run: (owner: SynchronousKv) => T | undefined): T | undefined {
    const { synchronous } = this.#member?.engine ?? {};
    if (!synchronous || this.#closing) return undefined;
    try {
      return run(synchronous);
    } catch (error) {
      if (isGone(HoldfastError.from(error))) return undefined;
      throw error;
    }
  }

  /** These operations need the owner, except `backup`. */
  get operator(): Operator {
    const request = <T>(
      run: (operator: Operator) => Promise<T>,
      signal?: AbortSignal | undefined,
    ): Promise<T> =>
      this.#call('if-rejected', signal, ({ operator }) =>
        operator ? run(operator) : Promise.reject(notOwner()),
      );
    const member = (): Promise<Membership> => this.#membership(undefined);
    return {
      leases: () => request((operator) => operator.leases()),
      arm: (alarm) => request((operator) => operator.arm(alarm)),
      disarm: (alarm) => request((operator) => operator.disarm(alarm)),
      hash: (revision, call) => request((operator) => operator.hash(revision, call), call?.signal),
      async *backup() {
        refProcess();
        try {
          const { engine } = await member();
          if (engine instanceof EtcdKv) yield* engine.snapshot();
          else yield* engine.operator!.backup();
        } finally {
          unrefProcess();
        }
      },
    };
  }

  close(): Promise<void> {
    this.#closed.abort();
    this.#closing ??= keepRunning(() => this.#close());
    return this.#closing;
  }

  async #close(): Promise<void> {
    await this.#leases.close();
    await (await this.#joining?.catch(() => undefined))?.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #limited<T>(engine: Kv, { signal }: CallOptions, send: () => Promise<T>): Promise<T> {
    return engine.synchronous ? send() : this.#otherCalls.run(send, signal);
  }

  /** Not `async`, because that would allocate an extra promise for every request. */
  #call<T>(repeat: Repeat, signal: AbortSignal | undefined, run: Run<T>): Promise<T> {
    const member = this.#member;
    if (!member || this.#closing || signal?.aborted) {
      return keepRunning(() => this.#callWithRetries(repeat, signal, run));
    }
    // The file operations of an owner keep the process running.
    const first =
      member.role === 'owner' ? run(member.engine) : keepRunning(() => run(member.engine));
    return first.catch((error) =>
      keepRunning(() => this.#callWithRetries(repeat, signal, run, { member, error })),
    );
  }

  /** Repeats a call on the next owner, for as long as a takeover may last. */
  async #callWithRetries<T>(
    repeat: Repeat,
    signal: AbortSignal | undefined,
    run: Run<T>,
    former?: Failed,
  ): Promise<T> {
    const giveUpAt = takeoverDeadline(this.#options);
    for (let failed = former; ; ) {
      if (failed) this.#rejoinOrThrow(failed, repeat, signal, giveUpAt);
      const member = await this.#membership(signal);
      try {
        return await run(member.engine);
      } catch (error) {
        failed = { member, error };
      }
    }
  }

  /** Joins again if the owner is lost. Throws unless the call may be repeated on the next owner. */
  #rejoinOrThrow(
    { member, error }: Failed,
    repeat: Repeat,
    signal: AbortSignal | undefined,
    giveUpAt: number,
  ): void {
    const failure = HoldfastError.from(error);
    if (this.#closing || signal?.aborted || !isGone(failure)) throw failure;
    this.#replace(member);
    const again = repeat === 'always' || failure.outcome === 'rejected';
    if (!again || systemClock.now() >= giveUpAt) throw ownerLost(failure);
  }

  async #membership(signal: AbortSignal | undefined): Promise<Membership> {
    if (this.#closing) throw engineClosed();
    if (signal?.aborted) throw abortError(signal, 'rejected');
    this.#joining ??= this.#trackMembership(this.#join());
    try {
      return await abortable(this.#joining, signal);
    } catch (error) {
      throw signal?.aborted ? abortError(signal, 'rejected') : error;
    }
  }

  /** Ends a membership and joins again. Does nothing if another call has already done so. */
  #replace(member: Membership, { unresponsiveSocket }: Loss = {}): void {
    if (this.#member !== member || this.#closing) return;
    this.#member = undefined;
    const left = member.close().catch(() => {});
    this.#joining = this.#trackMembership(left.then(() => this.#join(unresponsiveSocket)));
  }

  async #join(unresponsiveSocket?: string): Promise<Membership> {
    if (this.#isStoreReplaced) throw storeReplaced(this.#path);
    const { signal } = this.#closed;
    const joining = joinOptions(this.#options, unresponsiveSocket);
    // Does not recreate a deleted store, because the tokens of a new store would be lower.
    const store = { ...joining.store, create: false };
    const member = await joinDirectory(this.#path, { ...joining, store, signal });
    if (member.storeId === this.#storeId) return member;
    // The tokens of the new store may be lower than those that this process has already shown to guards.
    this.#isStoreReplaced = true;
    await member.close().catch(() => {});
    throw storeReplaced(this.#path);
  }

  /** Uses a new membership, and joins again when it ends, even if there are no calls. */
  #trackMembership(joining: Promise<Membership>): Promise<Membership> {
    joining.then(
      (member) => {
        this.#member = member;
        if (this.#onCommit) member.engine.metrics?.onCommit(this.#onCommit);
        return member.lost.then((loss) => this.#replace(member, loss));
      },
      () => {
        if (this.#joining === joining) this.#joining = undefined;
      },
    );
    return joining;
  }
}

function storeReplaced(path: string): HoldfastError {
  return new HoldfastError(
    'storage-failed',
    `another store has taken the place of the one at ${path}: restart this process to use it. Guards refuse its ` +
      'grants until they accept it in place of the old one ("holdfast adopt")',
  );
}

/** Keeps the process running until the work has ended. */
async function keepRunning<T>(work: () => Promise<T>): Promise<T> {
  refProcess();
  try {
    return await work();
  } finally {
    unrefProcess();
  }
}

function takeoverDeadline({ ownerTimeout = UNRESPONSIVE_MS }: MultiProcessOptions): number {
  return systemClock.now() + parseDuration(ownerTimeout, 'ownerTimeout') + TAKEOVER_MS;
}

function joinOptions(options: InternalOptions, unresponsiveSocket?: string): JoinOptions {
  const unresponsiveMs = parseDuration(options.ownerTimeout ?? UNRESPONSIVE_MS, 'ownerTimeout');
  if (unresponsiveMs < UNRESPONSIVE_MS_MIN) {
    throw invalidArgument(
      `ownerTimeout is ${unresponsiveMs} ms; it must be ${UNRESPONSIVE_MS_MIN} ms or more`,
    );
  }
  return { store: options, unresponsiveMs, untilMs: takeoverDeadline(options), unresponsiveSocket };
}

/** The error of a call whose owner was lost. The engine itself still works. */
function ownerLost({ code, outcome, message, cause }: HoldfastError): HoldfastError {
  const isOwnFault = code === 'storage-failed' || code === 'internal';
  return new HoldfastError(
    isOwnFault ? code : 'unavailable',
    isOwnFault ? message : `this process lost its access to the store: ${message}`,
    { outcome, cause },
  );
}

/** Whether the error means that the owner is lost, rather than that the request is invalid. */
function isGone({ code, details }: HoldfastError): boolean {
  const hasLeft = code === 'unavailable' || code === 'closed';
  return hasLeft || code === 'storage-failed' || details.isStopped === true;
}

function notOwner(): HoldfastError {
  return new HoldfastError('unsupported', 'only the process that owns the directory can do this');
}
