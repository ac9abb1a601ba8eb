/**
 * Checks each call against the installed rules and applies the first verdict that isn't `pass`. As
 * on a real network, a lost request and a lost response both fail with `unavailable` and an unknown
 * outcome.
 */
import { abortable, linkAbort } from '../base/abort.ts';
import { type Clock, sleep } from '../base/clock.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import type { Random } from '../base/random.ts';
import { abortError, HoldfastError, type Outcome } from '../model/errors.ts';
import type { Send } from './backend-wrapper.ts';
import type { PausableClock } from './pausable-clock.ts';
import {
  type CallNumbers,
  dropRequest,
  dropResponse,
  pass,
  type Rule,
  type Verdict,
} from './verdicts.ts';

export interface FaultOptions {
  /** The clock used for injected delays. Defaults to the system clock. */
  readonly clock?: Clock | undefined;
  /** The random generator passed to rules. Seed it to make a run reproducible. @internal */
  readonly random?: Random | undefined;
  /** The client's clock. No messages are delivered while it's paused. */
  readonly holder?: PausableClock | undefined;
}

export interface PartitionOptions {
  /**
   * Which messages to drop. With `'requests'` (the default), calls never reach the backend. With
   * `'responses'`, they're executed but the client never hears back.
   */
  readonly lose?: 'requests' | 'responses' | undefined;
}

/** An active fault. To remove it, call `uninstall` or declare it with `using`. */
export interface InstalledFault extends Disposable {
  /** How many calls the rule has affected. */
  readonly hits: number;
  /** Removes the fault. It's safe to call twice. */
  uninstall(): void;
}

type Rules<M> = Map<{ hits: number }, Rule<M & CallNumbers>>;

/** @internal */
export class Injector<M extends { readonly method: string }> {
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #holder: PausableClock | undefined;
  readonly #rules: Rules<M> = new Map();
  readonly #partitions: Rules<M> = new Map();
  readonly #counts = new Map<string, number>();
  readonly #closing = new AbortController();
  #calls = 0;

  constructor({ clock = systemClock, random = systemRandom, holder }: FaultOptions) {
    this.#clock = clock;
    this.#random = random;
    this.#holder = holder;
  }

  inject(rule: Rule<M & CallNumbers>): InstalledFault {
    return install(this.#rules, rule);
  }

  partition({ lose }: PartitionOptions): InstalledFault {
    return install(this.#partitions, () => (lose === 'responses' ? dropResponse() : dropRequest()));
  }

  calls(method?: string): number {
    return method === undefined ? this.#calls : (this.#counts.get(method) ?? 0);
  }

  async call<T>(message: M, send: Send<T>, signal?: AbortSignal): Promise<T> {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    await this.waitWhilePaused();
    try {
      return await this.#carryOut(this.judge(message), send, signal);
    } finally {
      await this.waitWhilePaused();
    }
  }

  /** Counts the call, and returns its verdict. */
  judge(message: M): Verdict {
    const call = { ...message, number: ++this.#calls, nth: this.calls(message.method) + 1 };
    this.#counts.set(call.method, call.nth);
    for (const [fault, rule] of [...this.#partitions, ...this.#rules]) {
      const verdict = rule(call, this.#random) ?? pass;
      if (verdict.kind === 'pass') continue;
      fault.hits++;
      return verdict;
    }
    return pass;
  }

  async sleep(ms: number, signal: AbortSignal | undefined, outcome: Outcome): Promise<void> {
    if (ms <= 0) return;
    const link = linkAbort(signal, this.#closing.signal);
    try {
      await sleep(this.#clock, ms, link.signal);
    } catch (closed) {
      throw signal?.aborted ? abortError(signal, outcome) : closed;
    } finally {
      link.unlink();
    }
  }

  async waitWhilePaused(): Promise<void> {
    while (this.#holder?.paused) await abortable(this.#holder.whenRunning(), this.#closing.signal);
  }

  /** Cancels all waits and drops any messages in flight. */
  close(): void {
    this.#closing.abort(
      new HoldfastError('closed', 'The lock backend has been closed.', { outcome: 'unknown' }),
    );
  }

  async #carryOut<T>(verdict: Verdict, send: Send<T>, signal?: AbortSignal): Promise<T> {
    const execute = async () => (await Promise.allSettled([send(signal)]))[0];
    switch (verdict.kind) {
      case 'pass':
        return this.#deliver(await execute());
      case 'fail':
        throw verdict.error;
      case 'delay':
        await this.sleep(verdict.ms, signal, 'rejected');
        return this.#carryOut(verdict.next, send, signal);
      case 'delay-response': {
        const response = await execute();
        await this.sleep(verdict.ms, signal, 'unknown');
        return this.#deliver(response);
      }
      case 'drop-request':
        await this.sleep(verdict.noticedAfterMs, signal, 'unknown');
        throw lost('Injected fault: the request was lost.');
      case 'drop-response':
        await execute();
        await this.sleep(verdict.noticedAfterMs, signal, 'unknown');
        throw lost('Injected fault: the response was lost.');
      case 'duplicate': {
        const responses = { first: await execute(), second: await execute() };
        return this.#deliver(responses[verdict.response]);
      }
      case 'late-copy':
        this.sleep(verdict.ms, undefined, 'unknown')
          .then(() => send())
          .catch(() => {});
        return this.#carryOut(verdict.next, send, signal);
    }
  }

  /** Drops the response if a partition started while the request was in flight. */
  #deliver<T>(response: PromiseSettledResult<T>): T {
    if (this.#partitions.size > 0) throw lost('Injected fault: the network is partitioned.');
    if (response.status === 'rejected') throw response.reason;
    return response.value;
  }
}

function install<M>(rules: Rules<M>, rule: Rule<M & CallNumbers>): InstalledFault {
  const uninstall = (): void => void rules.delete(fault);
  const fault = { hits: 0, uninstall, [Symbol.dispose]: uninstall };
  rules.set(fault, rule);
  return fault;
}

export function lost(message: string): HoldfastError {
  return new HoldfastError('unavailable', message, { outcome: 'unknown' });
}
