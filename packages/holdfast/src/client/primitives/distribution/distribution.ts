/**
 * Shares names among replicas. Each replica joins a group, publishes its list in a record that ends with its membership,
 * and follows the lists of all members. The lists only say which locks to ask for: the locks keep the workers apart.
 */
import { abortable, type LinkedAbort, linkAbort } from '../../../base/abort.ts';
import { sleep } from '../../../base/clock.ts';
import { deferred } from '../../../base/deferred.ts';
import { type Duration, parseDurationStrict } from '../../../model/duration.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../../model/errors.ts';
import { checkName, checkText, reservedKey } from '../../../model/names.ts';
import { checkOptions } from '../../../model/options.ts';
import { acquire } from '../../acquire.ts';
import type { ClientContext } from '../../context.ts';
import { Grant } from '../../grant.ts';
import { withLimits } from '../../limits.ts';
import { closedError, parseTtl } from '../../session/sessions.ts';
import { write } from '../../write.ts';
import { checkGuards, type GuardsOption, type TtlOptions } from '../lockable.ts';
import { assign, type NameId, toNameId } from './assignment.ts';
import { Roster } from './roster.ts';
import { runWorker, type WorkerSettings } from './worker.ts';

/** @beta */
export interface DistributeOptions extends TtlOptions, GuardsOption {
  /** The least time before work that has returned or thrown starts again. Default 5 s. */
  readonly restartDelay?: Duration | undefined;
  /**
   * How long work may go on after its signal has aborted. Then its lock is released, and only guards stop its writes.
   * Default: the work keeps the lock until it ends.
   */
  readonly stopTimeout?: Duration | undefined;
}

interface DistributionInit {
  readonly names: Iterable<string>;
  readonly callback: (name: string, grant: Grant) => unknown;
  readonly options: DistributeOptions;
}

type List = ReadonlyMap<NameId, { readonly name: string; readonly lock: string }>;

/** A list of this length fills a quarter of a batch. */
const NAMES_MAX = 10_000;
const RETRY_MS = 1_000;

/** This replica's part in `locks.distribute`. @beta */
export class Distribution implements AsyncDisposable {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #callback: DistributionInit['callback'];
  readonly #settings: WorkerSettings;
  readonly #listsPrefix: string;
  readonly #stop: LinkedAbort;
  /** The controllers that stop the workers of this replica's names. */
  readonly #workers = new Map<NameId, AbortController>();
  /** The runs of all workers, also of those that are still stopping. */
  readonly #runs = new Set<Promise<unknown>>();
  readonly #ended: Promise<void>;
  #list: List;
  #recordChanged = deferred<void>();

  /** @internal */
  constructor(
    name: string,
    context: ClientContext,
    { names, callback, options }: DistributionInit,
  ) {
    if (typeof callback !== 'function')
      throw invalidArgument(
        'expected distribute(name, names, callback), with a function as the callback',
      );
    if (context.closing()) throw closedError();
    this.name = checkName(name, context.namespace);
    this.#context = context;
    this.#callback = callback;
    this.#settings = toSettings(options);
    this.#list = toList(name, names, context.namespace);
    this.#listsPrefix = context.namespace + reservedKey('distribution-list', name, '');
    this.#stop = linkAbort(context.drain.signal, context.closed);
    this.#ended = this.#run();
  }

  /**
   * Replaces this replica's list. The work of a removed name gets its signal at once. An equal list sends nothing.
   * Errors: `invalid-argument`, after which the former list stays.
   */
  update(names: Iterable<string>): void {
    const list = toList(this.name, names, this.#context.namespace);
    if (list.size === this.#list.size && [...list.keys()].every((id) => this.#list.has(id))) return;
    this.#list = list;
    this.#recordChanged.resolve();
    this.#stopWorkers((id) => !list.has(id));
  }

  /** Hands all names to the other replicas. Resolves when their locks are released or lost, so the work must not await it. */
  stop(): Promise<void> {
    this.#stop.controller.abort();
    return this.#ended;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #run(): Promise<void> {
    const { signal, unlink } = this.#stop;
    await this.#repeat(signal, () =>
      withLimits(this.#context, { signal }, (call) => this.#takePart(call)),
    );
    unlink();
    await Promise.all(this.#runs);
  }

  /** Repeats a step until the signal aborts. A distribution has no caller that could handle an error, so errors are logged. */
  async #repeat(signal: AbortSignal, step: () => Promise<void>): Promise<void> {
    const { clock, closing, log } = this.#context;
    while (!signal.aborted) {
      try {
        await step();
      } catch (error) {
        if (signal.aborted || closing()) return;
        const text = `"${this.name}": the distribution tries again after: ${errorMessage(error)}`;
        log('error', text, { distribution: this.name, error });
        await sleep(clock, RETRY_MS, signal).catch(() => {});
      }
    }
  }

  /** Joins the group, and runs this replica's names until the membership is lost or `stop` aborts. */
  async #takePart(stop: AbortSignal): Promise<void> {
    const membership = await this.#join(stop);
    membership.onEnd(membership.abortWith(stop));
    // The session may outlast the membership. If the session is lost, the record ends with it.
    membership.onEnd(() => this.#writeRecord(membership, null).catch(() => {}));
    const roster = new Roster(membership.token);
    void this.#repeat(membership.signal, () => this.#publishUntilChange(membership, roster));
    try {
      await this.#followLists(membership, roster);
    } finally {
      this.#stopWorkers(() => true);
      await membership.release();
    }
  }

  async #join(signal: AbortSignal): Promise<Grant> {
    const [context, name] = [this.#context, this.name];
    const names = [context.namespace + reservedKey('distribution', name)];
    const { ttl } = this.#settings;
    const request = { name, names, ttl, mode: 'shared', value: '', wait: true } as const;
    const lockRequest = (await acquire(context, request, signal))!;
    lockRequest.isInternal = true;
    return new Grant({ context, lockRequest, kind: 'group', name });
  }

  async #publishUntilChange(membership: Grant, roster: Roster): Promise<void> {
    const changed = deferred<void>();
    this.#recordChanged = changed;
    await this.#writeRecord(membership, roster.toRecord(this.#list.keys()));
    await abortable(changed.promise, membership.signal);
  }

  /** A session applies its writes in order, so no list is stored after its deletion. */
  #writeRecord({ session, token }: Grant, value: string | null): Promise<unknown> {
    const changes = [{ key: this.#listsPrefix + token, value, isEphemeral: value !== null }];
    return write(this.#context, { session, changes }, session.signal);
  }

  async #followLists({ token, signal }: Grant, roster: Roster): Promise<void> {
    const { clock, reader } = this.#context;
    const rebalance = (): void => {
      const assigned = assign(roster.lists);
      this.#stopWorkers((id) => assigned.get(id) !== token);
      this.#startWorkers((id) => assigned.get(id) === token);
    };
    let cancel = (): void => {};
    try {
      for await (const update of reader.followRecords(this.#listsPrefix, signal)) {
        if (roster.apply(update)) this.#recordChanged.resolve();
        // Long lists take time to assign. The timer makes that happen once for a burst of updates, so renewals go on.
        cancel();
        cancel = clock.wakeAt(clock.now(), rebalance);
      }
    } finally {
      cancel();
    }
  }

  #startWorkers(isAssigned: (id: NameId) => boolean): void {
    for (const [id, { name, lock }] of this.#list) {
      if (!isAssigned(id) || this.#workers.has(id)) continue;
      const controller = new AbortController();
      this.#workers.set(id, controller);
      const callback = (grant: Grant): unknown => this.#callback(name, grant);
      const worker = {
        ...this.#settings,
        distribution: this.name,
        lock,
        callback,
        signal: controller.signal,
      };
      const run: Promise<unknown> = runWorker(this.#context, worker).then(() =>
        this.#runs.delete(run),
      );
      this.#runs.add(run);
    }
  }

  #stopWorkers(isGone: (id: NameId) => boolean): void {
    const reason = new HoldfastError('cancelled', `"${this.name}": the name leaves this replica`);
    for (const [id, controller] of this.#workers) {
      if (!isGone(id)) continue;
      this.#workers.delete(id);
      controller.abort(reason);
    }
  }
}

function toSettings(options: DistributeOptions): WorkerSettings {
  checkOptions(options, { ttl: true, guards: true, restartDelay: true, stopTimeout: true });
  const { ttl, guards, restartDelay = '5s', stopTimeout } = options;
  if (ttl !== undefined) parseTtl(ttl);
  if (guards !== undefined) checkGuards(guards);
  const restartDelayMs = parseDurationStrict(restartDelay, 'restartDelay');
  if (restartDelayMs === 0) throw invalidArgument('restartDelay: expected more than 0');
  const stopTimeoutMs =
    stopTimeout === undefined ? undefined : parseDurationStrict(stopTimeout, 'stopTimeout');
  return { ttl, guards, restartDelayMs, stopTimeoutMs };
}

function toList(distribution: string, names: Iterable<string>, namespace: string): List {
  if (typeof names === 'string' || !names?.[Symbol.iterator])
    throw invalidArgument('names: expected an array or a set of strings');
  const distinct = [...new Set(names)];
  if (distinct.length > NAMES_MAX)
    throw invalidArgument(`names: expected at most ${NAMES_MAX}; let each stand for several items`);
  return new Map(
    distinct.map((name) => {
      const lock = checkName(`${distribution}/${escapeName(checkText(name, 'names'))}`, namespace);
      return [toNameId(name), { name, lock }];
    }),
  );
}

/** Escapes what the name of a lock may not contain, and slashes, so that the distributions `a` and `a/b` share no lock. */
function escapeName(name: string): string {
  return name.replace(/[%/]/g, encodeURIComponent).replace(/\.holdfast$/, '%2Eholdfast');
}
