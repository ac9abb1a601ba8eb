/**
 * Leader election: candidates wait in a line, and the first one leads. The keys have etcd's layout, so that
 * `etcdctl elect` and Go's `concurrency.Election` can take part. The value of the key is the proclamation of
 * the leader.
 *
 * The token of a leader contains its create revision, so tokens rise with each term. `observe` never yields
 * an older term after a newer one.
 */
import { linkAbort } from '../../base/abort.ts';
import { type Bytes, EMPTY, equalBytes, text } from '../../base/bytes.ts';
import { sleep } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Token } from '../../model/token.ts';
import type { KeyValue } from '../../kv/model/transaction.ts';
import { retryUntilAnswered } from './authority/authority.ts';
import { checkName, linePrefix, toBytes } from '../../engine/etcd/keys.ts';
import {
  type ClientContext,
  type FollowOptions,
  followWhileOpen,
  instrumented,
  withSession,
  withWaitOptions,
} from '../context.ts';
import { applyUpdate } from '../follow.ts';
import {
  checkSignal,
  Interruption,
  TRY_TIMEOUT_MS,
  WAIT_OPTIONS,
  type WaitOptions,
} from '../limits.ts';
import { jsonable } from '../jsonable.ts';
import { rewrite } from '../rewrite.ts';
import { Grant } from '../grant.ts';
import { readCandidate } from './line/candidate.ts';
import { claimToken, isClaim } from '../../engine/etcd/claim.ts';
import { readLine } from './line/inspect.ts';
import { lineOf } from './line/line.ts';
import { LockClaim } from '../acquire.ts';
import type { TtlOptions } from './lockable.ts';
import { checkWork, type FenceOptions, runWithGrant } from '../run-with-grant.ts';
import { acquireWithin, type WithinOptions } from './line/within.ts';
import type { Session } from '../session/session.ts';

export interface CampaignOptions extends WaitOptions, WithinOptions {
  /** The value that observers see. `proclaim` changes it. */
  readonly value?: string | Bytes | undefined;
}

export interface LeadOptions extends CampaignOptions, FenceOptions {}

const CAMPAIGN_OPTIONS: OptionNames<CampaignOptions> = {
  ...WAIT_OPTIONS,
  value: true,
  within: true,
};

export interface Leader {
  readonly key: Bytes;
  readonly value: Bytes;
  /** The value as text. */
  readonly text: string;
  /** The token of the leader. It is higher in each term. */
  readonly token: Token;
}

/** `lead` logs an error if its work is still running this long after the leadership was lost. */
const LATE_WORK_MS = 10_000;
/** The errors with which work ends when it is told to stop. */
const STOP_CODES: readonly string[] = ['cancelled', 'grant-lost', 'closed'];
const PASSING_FENCE_CODES: readonly string[] = ['unavailable', 'deadline-exceeded', 'stale'];
const FENCE_RETRY_MS = 1_000;

export class Election {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #options: TtlOptions;

  /** @internal */
  constructor(name: string, context: ClientContext, options: TtlOptions = {}) {
    this.#options = options;
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
  }

  /** Waits until this candidate leads. */
  campaign(options: CampaignOptions = {}): Promise<Leadership> {
    const context = this.#context;
    const prefix = linePrefix(context.authority.namespace, this.name);
    const lead = async (session: Session, interruption: Interruption): Promise<Leadership> => {
      const proclamation = toBytes(options.value ?? EMPTY);
      const target = {
        kind: 'election',
        name: this.name,
        proclamation,
        within: options.within,
      } as const;
      const line = lineOf(session, prefix, { marksHolds: false });
      const init = await new LockClaim(target, [line]).take(interruption);
      // A claim that may wait ends in a grant or an error.
      return new Leadership(init!);
    };
    const campaign = (interruption: Interruption): Promise<Leadership> =>
      acquireWithin(options.within, interruption, () =>
        withSession(context, this.#options, interruption, (session) => lead(session, interruption)),
      );
    const event = { recipe: 'election', name: this.name } as const;
    return instrumented(context, event, () =>
      withWaitOptions(context, options, campaign, CAMPAIGN_OPTIONS),
    );
  }

  /** Leads while `work` runs; see `Lock.run`. */
  async run<T>(
    work: (leadership: Leadership) => T | Promise<T>,
    options: LeadOptions = {},
  ): Promise<T> {
    return await this.#untilDrain(options, (linked) =>
      runWithGrant(this.#context, (rest) => this.campaign(rest), work, linked),
    );
  }

  /**
   * Leads while `work` runs, and campaigns again if the leadership is lost before the work ends. The work
   * should stop when the signal of its leadership aborts. Resolves when the work ends during its leadership or
   * after `resign`, when `signal` aborts, or when the client closes. Rejects with other errors of the work, or
   * logs them if `signal` has aborted.
   */
  async lead(work: (leadership: Leadership) => unknown, options: LeadOptions = {}): Promise<void> {
    checkWork(work);
    await this.#untilDrain(options, (linked) => this.#lead(work, linked));
  }

  /** A leader works until it is told to stop, so a client that drains aborts its signal. */
  async #untilDrain<T>(
    options: LeadOptions,
    call: (options: LeadOptions) => Promise<T>,
  ): Promise<T> {
    checkOptions(options, { ...CAMPAIGN_OPTIONS, guards: true });
    checkSignal(options.signal);
    const { drain } = this.#context;
    const { signal, unlink } = linkAbort(options.signal, drain.signal);
    try {
      return await call({ ...options, signal });
    } finally {
      unlink();
      // The end of this call often ends the program, which must not cut off the work that still drains.
      if (drain.signal.aborted && signal.reason === drain.signal.reason) await drain.closed.promise;
    }
  }

  async #lead(work: (leadership: Leadership) => unknown, options: LeadOptions): Promise<void> {
    for (;;) {
      let isFencing = false;
      const campaign = async (rest: CampaignOptions): Promise<Leadership> => {
        isFencing = false;
        const leadership = await this.campaign(rest);
        isFencing = true;
        return leadership;
      };
      /** Set if the work fails. The error code is ignored, because it may concern another grant or client. */
      let failure: { readonly wasLost: boolean } | undefined;
      let hasResigned: boolean | undefined;
      try {
        await runWithGrant(
          this.#context,
          campaign,
          async (leadership) => {
            isFencing = false;
            const cancelWarning = this.#warnIfWorkGoesOn(leadership);
            try {
              await work(leadership);
              hasResigned = leadership.lossReason === 'released';
            } catch (error) {
              hasResigned =
                leadership.lossReason === 'released' && isAbort(error, leadership.signal);
              failure = { wasLost: await wasLost(leadership, options.signal) };
              throw error;
            } finally {
              cancelWarning();
            }
          },
          options,
        );
        return;
      } catch (error) {
        if (hasResigned) return;
        if (options.signal?.aborted) {
          if (failure && !failure.wasLost) this.#logUnlessAbort(error, options.signal);
          return;
        }
        if (!failure && HoldfastError.is(error, 'closed')) return;
        if (isFencing && (await this.#pauseAfterFence(error, options))) continue;
        // An error after the leadership was lost is a consequence of the loss.
        const isLost = failure?.wasLost ?? HoldfastError.is(error, 'grant-lost');
        if (!isLost) throw error;
        if (this.#context.closing()) return this.#logUnlessAbort(error);
        if (options.within?.held === false) throw error;
        this.#context.log('warn', `"${this.name}": lost the leadership: ${error}`, { error });
      }
    }
  }

  /** If all candidates gave up while a resource restarts, there would be no leader. Returns false for a lasting error. */
  async #pauseAfterFence(error: unknown, { signal }: LeadOptions): Promise<boolean> {
    if (!HoldfastError.is(error) || !PASSING_FENCE_CODES.includes(error.code)) return false;
    const { authority, log } = this.#context;
    const text = `"${this.name}": cannot raise the mark of a guard, campaigning again: ${error}`;
    log('error', text, { election: this.name, error });
    await sleep(authority.clock, FENCE_RETRY_MS, signal).catch(() => {});
    return true;
  }

  /** This process does not campaign again until the work ends. Returns a function that cancels the warning. */
  #warnIfWorkGoesOn(leadership: Leadership): () => void {
    const { authority, log } = this.#context;
    const text = `"${this.name}": the leadership was lost, but the work goes on, so this process does not campaign; stop the work when its signal aborts`;
    const warn = (): void => log('error', text, { election: this.name });
    let isCancelled = false;
    let cancelTimer = (): void => {};
    leadership.onEnd(() => {
      if (isCancelled || leadership.lossReason === 'released' || leadership.lossReason === 'closed')
        return;
      cancelTimer = authority.clock.wakeAt(authority.clock.now() + LATE_WORK_MS, warn, true);
    });
    return () => {
      isCancelled = true;
      cancelTimer();
    };
  }

  /** The work was told to stop, so `lead` resolves. An error of its clean-up must still be visible. */
  #logUnlessAbort(error: unknown, signal?: AbortSignal): void {
    if (isAbort(error, signal) || (HoldfastError.is(error) && STOP_CODES.includes(error.code)))
      return;
    const text = `"${this.name}": the work failed while it stopped: ${error}`;
    this.#context.log('error', text, { election: this.name, error });
  }

  async leader(options: WaitOptions = {}): Promise<Leader | undefined> {
    const { authority } = this.#context;
    const prefix = linePrefix(authority.namespace, this.name);
    return await withWaitOptions(this.#context, options, async (interruption) => {
      for (;;) {
        const read = () => readLine(authority, prefix);
        const { kvs } = await retryUntilAnswered(authority, read, interruption);
        const first = kvs.find((kv) => isClaim(prefix, kv));
        if (!first) return undefined;
        const leader = await this.#leader(first, interruption);
        if (leader) return leader;
      }
    });
  }

  /**
   * Yields the current leader, then each new leader or proclamation, and `undefined` while there is no
   * leader. May skip a proclamation that is replaced quickly. Ends when `signal` aborts or the client closes.
   */
  async *observe(options: FollowOptions = {}): AsyncGenerator<Leader | undefined, void, undefined> {
    const context = this.#context;
    const prefix = linePrefix(context.authority.namespace, this.name);
    const keys = new Map<string, KeyValue>();
    let newest: Token = 0;
    let last: Leader | undefined | null = null;
    for await (const change of followWhileOpen(context, prefixRange(prefix), options)) {
      applyUpdate(keys, change);
      const claims = [...keys.values()].filter((kv) => isClaim(prefix, kv));
      const [first] = claims.sort((a, b) => a.createRevision - b.createRevision);
      let leader: Leader | undefined;
      // Skips a leader whose claim is gone by now. The next update shows its successor.
      try {
        leader = await withWaitOptions(
          context,
          { signal: options.signal },
          async (interruption) => first && (await this.#leader(first, interruption)),
        );
      } catch (error) {
        if (options.signal?.aborted || context.closing()) return;
        throw error;
      }
      const isOutdated = first && (!leader || leader.token < newest);
      if (isOutdated) continue;
      if (leader) newest = leader.token;
      if (last !== null && isSameLeader(last, leader)) continue;
      last = leader;
      yield leader;
    }
  }

  /** `undefined` if the claim is gone. */
  async #leader(claim: KeyValue, interruption: Interruption): Promise<Leader | undefined> {
    const { authority } = this.#context;
    const read = () => readCandidate(authority, this.name, claim);
    const { record, header } = await retryUntilAnswered(authority, read, interruption);
    if (!record) return undefined;
    const { key, value } = claim;
    return jsonable({
      key,
      value,
      text: text(value),
      token: claimToken(record, header),
    });
  }
}

function isSameLeader(a: Leader | undefined, b: Leader | undefined): boolean {
  if (!a || !b) return a === b;
  return a.token === b.token && equalBytes(a.value, b.value);
}

/** The grant of a leader, which can also proclaim a value. */
export class Leadership extends Grant {
  /** Changes the value that observers see. */
  readonly proclaim = async (value: string | Bytes, options: WaitOptions = {}): Promise<void> => {
    this.ensureHeld();
    if (await rewrite(this, toBytes(value), options)) return;
    throw new HoldfastError('grant-lost', `"${this.name}": no longer the leader`);
  };

  /** Ends the leadership. The next candidate in the line leads. Idempotent. */
  readonly resign = (): Promise<void> => this.release();
}

/**
 * Whether the leadership was lost. If it still seems to be held, this asks the authority, because a guard may refuse
 * the work before the session notices that an operator has deleted the claim.
 */
async function wasLost(leadership: Leadership, signal: AbortSignal | undefined): Promise<boolean> {
  if (leadership.held) {
    const { session } = leadership;
    const { engine, clock } = session.authority;
    const limit = new Interruption().limit(clock, { wait: TRY_TIMEOUT_MS, signal });
    const check = () => engine.txn({ compare: leadership.ownerships() });
    const answer = await session.call(check, limit).catch(() => undefined);
    limit.dispose();
    if (leadership.held) return answer?.succeeded === false;
  }
  return leadership.lossReason !== 'released';
}

function isAbort(error: unknown, signal: AbortSignal | undefined): boolean {
  return error === signal?.reason || (error as Error | undefined)?.name === 'AbortError';
}
