/**
 * An engine that injects faults, for tests of code that uses an engine.
 *
 * Each call is checked against the rules in order. The first verdict other than `pass` is carried out. The faults are
 * those of networks and machines: lost, delayed and duplicated requests and answers, partitions, broken watches, leases
 * that expire early, and a paused holder. Callers see what they would see in reality: a lost request and a lost answer
 * both fail with `unavailable` and an unknown outcome.
 */
import { abortable, linkAbort } from '../../../src/base/abort.ts';
import { type Clock, sleep } from '../../../src/base/clock.ts';
import { systemClock, systemRandom } from '../../../src/base/node/system.ts';
import type { Random } from '../../../src/base/random.ts';
import type { CallOptions, Kv, RaiseOptions, Status } from '../../../src/kv/contract.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
  LeaseInfo,
  LeaseRenewal,
} from '../../../src/kv/model/lease.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../../src/kv/model/transaction.ts';
import { refusedWatch } from '../../../src/kv/model/watch/queue.ts';
import type { Watch, WatchRequest } from '../../../src/kv/model/watch/watch.ts';
import { abortError, HoldfastError, type Outcome } from '../../../src/model/errors.ts';
import type { PausableClock } from '../../../src/testing/pausable-clock.ts';
import { FaultyWatch } from './faulty-watch.ts';
import { KvWrapper } from './kv-wrapper.ts';
import type { KvMethod, Verdict } from './verdicts.ts';
import { type Call, dropAnswer, dropRequest, type Requests, type Rule } from './verdicts.ts';

export interface FaultOptions {
  /** The clock for delays. @default the machine's */
  readonly clock?: Clock | undefined;
  /**
   * Random numbers for the rules; pass a seeded generator to reproduce a run. @default the
   * machine's
   */
  readonly random?: Random | undefined;
  /** Rules that are installed from the start. */
  readonly rules?: readonly Rule[] | undefined;
  /**
   * The clock of the process that uses this engine. While it is paused, no request or answer is
   * delivered.
   */
  readonly holder?: PausableClock | undefined;
}

export interface PartitionOptions {
  /** What is lost: requests (nothing is executed) or answers (everything is executed). */
  readonly lose?: 'requests' | 'answers' | undefined;
}

/** An installed rule. Remove it by `uninstall` or by `using`. */
export class InstalledFault implements Disposable {
  readonly #uninstall: () => void;
  #hits = 0;

  constructor(uninstall: () => void) {
    this.#uninstall = uninstall;
  }

  /** How many calls the rule has affected. */
  get hits(): number {
    return this.#hits;
  }

  /** Counts an affected call. */
  hit(): void {
    this.#hits++;
  }

  /** Idempotent. */
  uninstall(): void {
    this.#uninstall();
  }

  [Symbol.dispose](): void {
    this.uninstall();
  }
}

interface Installed {
  readonly rule: Rule;
  readonly fault: InstalledFault;
}

export function faultyKv(engine: Kv, options: FaultOptions = {}): FaultyKv {
  return new FaultyKv(engine, options);
}

export class FaultyKv extends KvWrapper {
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #holderClock: PausableClock | undefined;
  readonly #rules: Installed[] = [];
  readonly #partitions = new Set<InstalledFault>();
  readonly #watches = new Set<FaultyWatch>();
  readonly #leases = new Set<LeaseId>();
  readonly #counts = new Map<KvMethod, number>();
  readonly #closing = new AbortController();
  #calls = 0;

  constructor(engine: Kv, options: FaultOptions = {}) {
    super(engine);
    this.#clock = options.clock ?? systemClock;
    this.#random = options.random ?? systemRandom;
    this.#holderClock = options.holder;
    for (const rule of options.rules ?? []) this.inject(rule);
  }

  // ─── for the test ────────────────────────────────────────────────────────────────────────────

  /** Installs a rule after the existing ones. */
  inject(rule: Rule): InstalledFault {
    const fault: InstalledFault = new InstalledFault(() => {
      const at = this.#rules.findIndex((installed) => installed.fault === fault);
      if (at >= 0) this.#rules.splice(at, 1);
      this.#partitions.delete(fault);
    });
    this.#rules.push({ rule, fault });
    return fault;
  }

  /** Separates the caller from the engine until the fault is uninstalled. Running watches break. */
  partition(options: PartitionOptions = {}): InstalledFault {
    const verdict = options.lose === 'answers' ? dropAnswer() : dropRequest();
    const fault = this.inject(() => verdict);
    // A partition precedes all other rules, because nothing else can happen to a lost message.
    this.#rules.unshift(this.#rules.pop()!);
    this.#partitions.add(fault);
    this.cutWatches();
    return fault;
  }

  /** Breaks all running watches, like a lost connection. */
  cutWatches(error: HoldfastError = lost('the connection broke')): void {
    for (const watch of [...this.#watches]) watch.cut(error);
  }

  /** Ends a lease as if it had expired. */
  async expireLease(id: LeaseId): Promise<void> {
    this.#leases.delete(id);
    await this.inner.revokeLease(id).catch(ignoreGone);
  }

  /** Ends all leases that were granted through this engine. */
  async expireLeases(): Promise<void> {
    for (const id of [...this.#leases]) await this.expireLease(id);
  }

  /** The number of calls so far, of one method or in total. */
  calls(method?: KvMethod): number {
    return method === undefined ? this.#calls : (this.#counts.get(method) ?? 0);
  }

  // ─── for the code under test ─────────────────────────────────────────────────────────────────

  override range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    return this.#call('range', request, options, () => this.inner.range(request, options));
  }

  override txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    return this.#call('txn', request, options, () => this.inner.txn(request, options));
  }

  override async grantLease(
    request: LeaseGrantRequest,
    options?: CallOptions,
  ): Promise<LeaseGrant> {
    return this.#call('grantLease', request, options, async () => {
      const grant = await this.inner.grantLease(request, options);
      this.#leases.add(grant.id);
      return grant;
    });
  }

  override keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    return this.#call('keepAlive', id, options, () => this.inner.keepAlive(id, options));
  }

  override revokeLease(id: LeaseId, options?: CallOptions): Promise<Header> {
    return this.#call('revokeLease', id, options, async () => {
      const header = await this.inner.revokeLease(id, options);
      this.#leases.delete(id);
      return header;
    });
  }

  override leaseInfo(
    id: LeaseId,
    options?: CallOptions & { readonly keys?: boolean },
  ): Promise<LeaseInfo> {
    return this.#call('leaseInfo', id, options, () => this.inner.leaseInfo(id, options));
  }

  override compact(
    revision: Revision,
    options?: CallOptions & { readonly physical?: boolean },
  ): Promise<Header> {
    return this.#call('compact', revision, options, () => this.inner.compact(revision, options));
  }

  override raiseEra(era: number, options?: RaiseOptions): Promise<Header> {
    return this.#call('raiseEra', era, options, () => this.inner.raiseEra(era, options));
  }

  override status(options?: CallOptions): Promise<Status> {
    return this.#call('status', undefined, options, () => this.inner.status(options));
  }

  override watch(request: WatchRequest, options?: CallOptions): Watch {
    const verdict = this.#judge(this.#recordCall('watch', request));
    if (verdict.kind === 'fail') return refusedWatch(verdict.error);
    if (verdict.kind === 'drop-request' || verdict.kind === 'drop-answer') {
      return refusedWatch(lost('no answer: the request for the watch was lost'));
    }
    const lateMs = verdict.kind === 'delay' || verdict.kind === 'delay-answer' ? verdict.ms : 0;
    const hold = async (): Promise<void> => {
      await this.#sleep(lateMs, undefined, 'rejected');
      await this.#waitWhilePaused();
    };
    const inner = this.inner.watch(request, options);
    const watch = new FaultyWatch(inner, hold, (ended) => this.#watches.delete(ended));
    this.#watches.add(watch);
    return watch;
  }

  override async close(): Promise<void> {
    this.#closing.abort(closedError());
    await this.inner.close();
  }

  async #call<M extends KvMethod, T>(
    method: M,
    request: Requests[M],
    options: CallOptions | undefined,
    send: () => Promise<T>,
  ): Promise<T> {
    const signal = options?.signal;
    if (signal?.aborted) throw abortError(signal, 'rejected');
    const call = this.#recordCall(method, request);
    await this.#waitWhilePaused();
    const verdict = this.#judge(call);
    try {
      return await this.#carryOut(verdict, send, signal);
    } finally {
      await this.#waitWhilePaused();
    }
  }

  async #carryOut<T>(
    verdict: Verdict,
    send: () => Promise<T>,
    signal: AbortSignal | undefined,
  ): Promise<T> {
    switch (verdict.kind) {
      case 'pass':
        return this.#answer(await settle(send));
      case 'fail':
        throw verdict.error;
      case 'delay':
        await this.#sleep(verdict.ms, signal, 'rejected');
        return this.#carryOut(verdict.next, send, signal);
      case 'delay-answer': {
        const end = await settle(send);
        await this.#sleep(verdict.ms, signal, 'unknown');
        return this.#answer(end);
      }
      case 'drop-request':
        await this.#sleep(verdict.noticedAfterMs, signal, 'unknown');
        throw lost('no answer: the request was lost');
      case 'drop-answer':
        await settle(send);
        await this.#sleep(verdict.noticedAfterMs, signal, 'unknown');
        throw lost('no answer: the answer was lost');
      case 'duplicate': {
        const first = await settle(send);
        const second = await settle(send);
        return this.#answer(verdict.answer === 'first' ? first : second);
      }
    }
  }

  /** Delivers an answer or error, unless a partition has begun in the meantime. */
  #answer<T>(end: PromiseSettledResult<T>): T {
    if (this.#partitions.size > 0) throw lost('no answer: the network is partitioned');
    if (end.status === 'rejected') throw end.reason;
    return end.value;
  }

  #recordCall<M extends KvMethod>(method: M, request: Requests[M]): Call {
    const nth = (this.#counts.get(method) ?? 0) + 1;
    this.#counts.set(method, nth);
    return { method, request, number: ++this.#calls, nth } as Call;
  }

  #judge(call: Call): Verdict {
    for (const { rule, fault } of this.#rules) {
      const verdict = rule(call, this.#random);
      if (!verdict || verdict.kind === 'pass') continue;
      fault.hit();
      return verdict;
    }
    return { kind: 'pass' };
  }

  async #sleep(ms: number, signal: AbortSignal | undefined, outcome: Outcome): Promise<void> {
    if (ms <= 0) return;
    const link = linkAbort(signal, this.#closing.signal);
    try {
      await sleep(this.#clock, ms, link.signal);
    } catch {
      throw signal?.aborted ? abortError(signal, outcome) : closedError();
    } finally {
      link.unlink();
    }
  }

  /** Waits while the holder is paused, but not after the engine was closed. */
  async #waitWhilePaused(): Promise<void> {
    while (this.#holderClock?.paused) {
      await abortable(this.#holderClock.whenRunning(), this.#closing.signal);
    }
  }
}

async function settle<T>(send: () => Promise<T>): Promise<PromiseSettledResult<T>> {
  const [end] = await Promise.allSettled([send()]);
  return end;
}

function closedError(): HoldfastError {
  return new HoldfastError('closed', 'the engine has been closed', { outcome: 'unknown' });
}

function lost(message: string): HoldfastError {
  return new HoldfastError('unavailable', message, { outcome: 'unknown' });
}

function ignoreGone(error: unknown): void {
  if (!HoldfastError.is(error, 'lease-not-found')) throw error;
}
