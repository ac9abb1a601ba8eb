/**
 * The only way for a service to read large amounts of data. Each long read waits for its turn among those of other
 * clients, and is authorized again when it begins. Its memory is counted while the response grows.
 *
 * `Backend` gives services no other access: the engine that they see has none of these operations. An embedded engine
 * detects large reads itself; see `CallOptions.scheduleRead`.
 */
import type { Clock } from '../../base/clock.ts';
import { SharedReads } from '../../base/shared-reads.ts';
import type { Engine, Operator, ScheduleRead, TxnOptions } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { LeaseInfo } from '../../model/lease.ts';
import { isSingle } from '../../model/range.ts';
import type { Status } from '../../model/status.ts';
import type {
  LeaseId,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../model/transaction.ts';
import { countOperations } from '../../model/txn-contents.ts';
import type { ClientMemoryBudget } from '../../wire/net/limits/client-memory-budget.ts';
import type { Authorizer, Requirement } from '../access/authorizer.ts';
import type { Call } from '../call.ts';
import type { Tenants } from '../tenants/tenants.ts';
import { LongReads } from './long-reads.ts';
import { countOverlaps, ONE_KEY, type ReadSize, readsSeveralKeys } from './read-size.ts';
import type { RemoteCalls } from './remote-calls.ts';
import { memoryOfTxn, type WriteMemory } from './write-memory.ts';

export interface ReadsOptions {
  readonly engine: Engine;
  readonly remoteCalls: RemoteCalls;
  readonly clock: Clock;
  readonly budget: ClientMemoryBudget;
  readonly writeMemory: WriteMemory;
  readonly tenants: Tenants;
  readonly authorizer: Authorizer;
  /** Returns the engine as the caller sees it, with the turns and limits of its tenant. */
  readonly view: (call: Call) => Engine;
  /** Authorizes a request again after it has waited. */
  readonly authorizeAgain: (call: Call, view: Engine, requirements: readonly Requirement[]) => void;
}

/** How many reads of a remote engine run at once. They mostly wait for the network. */
const PARALLEL_REMOTE_READS = 8;
/** How often a transaction may read one key of a remote engine, which has no limit for the size of an answer. */
const REMOTE_OVERLAPS_MAX = 16;
/**
 * Comparisons, operations and nested transactions in a request to a remote engine. Limited, because all other writes to
 * that engine wait for the request.
 */
const REMOTE_OPERATIONS_MAX = 1_024;

/** An engine whose reads take turns with those of other clients. */
export type ScheduledEngine = Pick<Engine, 'capabilities' | 'range' | 'txn' | 'watch'>;

export class Reads {
  readonly #options: ReadsOptions;
  // Reads in one queue do not wait for the slower ones in another.
  readonly #present: LongReads;
  /** Reads of earlier revisions, and checksums. */
  readonly #past: LongReads;
  /** Transactions that read much. Those that write wait for the disk. */
  readonly #txns: LongReads;
  /** The parts of snapshots. */
  readonly #snapshots: LongReads;
  readonly #statusReads = new SharedReads<Status>();

  constructor(options: ReadsOptions) {
    const { clock, budget, engine, authorizer, authorizeAgain } = options;
    this.#options = options;
    const parallel = engine.synchronous ? 1 : PARALLEL_REMOTE_READS;
    const newQueue = (answerBytesOf?: (group: string) => number): LongReads =>
      new LongReads({
        clock,
        // With access control, clients without a login get no long answers.
        hasManyUnread: () => budget.hasManyUnread({ ofUsersOnly: !authorizer.isAccessControlOff }),
        answerBytesOf,
        parallel,
        authorize: (range, call, view) => authorizeAgain(call, view, [{ right: 'read', range }]),
      });
    // Only this queue knows the size of a response before it is read.
    this.#present = newQueue(engine.synchronous && ((group) => budget.answerBytesOf(group)));
    this.#past = newQueue();
    this.#txns = newQueue();
    this.#snapshots = newQueue();
  }

  /** Concurrent calls share one read of the status, because a remote engine needs several requests for it. */
  status(): Promise<Status> {
    return this.#statusReads.get('', () => this.#options.engine.status());
  }

  /** Authorize the request first. It is authorized again if it has to wait. */
  range(
    request: RangeRequest,
    call: Call,
    signal?: AbortSignal,
  ): RangeResult | Promise<RangeResult> {
    const { remoteCalls } = this.#options;
    if (!remoteCalls.isRemote || !isSingle(request)) return this.#range(request, call, signal);
    // Limit reads of single keys here: the queues handle only longer ranges, and streams have no limit of their own.
    const read = async (): Promise<RangeResult> => this.#range(request, call, signal);
    return remoteCalls.run('read of a key', call, read);
  }

  #range(
    request: RangeRequest,
    call: Call,
    signal?: AbortSignal,
  ): RangeResult | Promise<RangeResult> {
    const { authorizer, tenants, view } = this.#options;
    const queue = request.revision ? this.#past : this.#present;
    const tenant = authorizer.tenantOf(call.identity);
    if (tenant === undefined) return queue.range(view(call), request, call, signal);
    const own = tenants.withoutQuotas(tenant);
    // Wait for the tenant's turn before entering the queue. Inside, the wait would block all clients.
    const begin = (): RangeResult | Promise<RangeResult> => {
      authorizer.authorize(call.identity, [{ right: 'read', range: request }]);
      return queue.range(own, request, call, signal);
    };
    return tenants.range(tenant, begin, signal ?? call.signal);
  }

  /** Runs a transaction on `view`. Authorize it first; `authorize` runs again if it has to wait. */
  txn(view: Engine, request: TxnRequest, call: Call, given?: TxnOptions): Promise<TxnResult> {
    // Without `client`, the transaction would share a queue with lease expiry and other work of the server.
    const options = given?.client ? given : { ...given, client: call.queueKey };
    return this.#options.writeMemory.run(options.client!.group, memoryOfTxn(request), () => {
      // The owner of a shared directory limits the work and the size of its answers itself.
      if (!this.#options.engine.synchronous)
        checkRemoteWork(request, view.capabilities.operationsMax);
      if (!readsSeveralKeys(request)) return view.txn(request, options);
      const scheduleRead = this.#txns.schedulerFor(call, options.authorize);
      // Avoid spreading `options`: V8 takes 0.7 µs to add a property to such a copy.
      return view.txn(request, Object.assign({}, options, { scheduleRead }));
    });
  }

  /** Describes a lease with all of its keys. Authorize the list that it returns. */
  leaseKeys(id: LeaseId, call: Call): Promise<LeaseInfo> {
    const view = this.#options.view(call);
    const scheduleRead = this.#present.schedulerFor(call);
    const wanted = { signal: call.signal, client: call.queueKey, keys: true };
    if (this.#options.remoteCalls.isRemote) return scheduleRead(() => view.leaseInfo(id, wanted));
    return view.leaseInfo(id, { ...wanted, scheduleRead });
  }

  /** The operations for administrators, if the engine has them. */
  operator(call: Call): Operator | undefined {
    const { authorizer, engine } = this.#options;
    const { operator } = engine;
    if (!operator) return undefined;
    const { signal } = call;
    const schedulerOf = (queue: LongReads, size?: ReadSize): ScheduleRead =>
      queue.schedulerFor(call, () => authorizer.requireOperator(call.identity), size);
    return {
      ...operator,
      leases: () => schedulerOf(this.#present)(() => operator.leases()),
      hash: (revision) =>
        operator.hash(revision, { signal, scheduleRead: schedulerOf(this.#past) }),
      backup: () => scheduledParts(operator.backup(), schedulerOf(this.#snapshots, ONE_KEY)),
    };
  }

  /** The caller's keys without the limits of its tenant, for the server's own clean-up. */
  withoutQuotas(call: Call): Pick<Engine, 'txn'> {
    const { authorizer, remoteCalls, tenants, view } = this.#options;
    const { queueKey } = call;
    const tenant = authorizer.tenantOf(call.identity);
    const engine = tenant === undefined ? view(call) : tenants.withoutQuotas(tenant);
    return {
      txn: (request) =>
        remoteCalls.run('clean-up', { queueKey }, () => engine.txn(request, { client: queueKey })),
    };
  }

  /** The engine as the caller sees it, for functions that read and write several times. */
  engine(call: Call): ScheduledEngine {
    const view = this.#options.view(call);
    const read = async (request: RangeRequest, signal?: AbortSignal): Promise<RangeResult> =>
      this.range(request, call, signal);
    // The results are not sent. If they counted as unread while the call waits, its connection would stall.
    const release = (): void => call.countAnswerBytes(0);
    return {
      capabilities: view.capabilities,
      watch: (request, options) => view.watch(request, { ...options, client: call.queueKey }),
      range: (request, options) => read(request, options?.signal).finally(release),
      txn: (request, options) =>
        this.#options.remoteCalls.run('write of a claim', call, async () => {
          options?.authorize?.();
          return this.txn(view, request, call, options).finally(release);
        }),
    };
  }
}

/** Errors: `too-many-operations`. */
function checkRemoteWork(request: TxnRequest, listLengthMax: number): void {
  const operations = countOperations(request);
  // A transaction without nesting may always fill its three lists.
  const most = Math.max(REMOTE_OPERATIONS_MAX, 3 * listLengthMax);
  if (operations > most) {
    const text = `a transaction may have ${most} comparisons and operations in all its lists; send it in parts`;
    throw new HoldfastError('too-many-operations', text);
  }
  if (operations > REMOTE_OVERLAPS_MAX && countOverlaps(request) > REMOTE_OVERLAPS_MAX) {
    const text = `at most ${REMOTE_OVERLAPS_MAX} ranges of a transaction may contain the same key`;
    throw new HoldfastError('too-many-operations', text);
  }
}

async function* scheduledParts<T>(
  source: AsyncIterable<T>,
  scheduleRead: ScheduleRead,
): AsyncGenerator<T> {
  const parts = source[Symbol.asyncIterator]();
  try {
    for (;;) {
      const { done, value } = await scheduleRead(() => parts.next());
      if (done) return;
      yield value;
    }
  } finally {
    await parts.return?.();
  }
}
