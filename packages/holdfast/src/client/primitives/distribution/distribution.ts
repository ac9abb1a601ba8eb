/**
 * Distributes names across replicas. Each replica joins a group, publishes its list of names in a
 * record that lasts as long as its membership, and watches the other members' lists. The lists only
 * decide which locks each replica requests. Mutual exclusion comes from the locks themselves.
 */
import { abortable, type LinkedAbort, linkAbort } from '../../../base/abort.ts';
import { sleep } from '../../../base/clock.ts';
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
  /**
   * The minimum delay before restarting a callback that returned or threw. Defaults to 5 seconds.
   */
  readonly restartDelay?: Duration | undefined;
  /**
   * How long a callback may keep running after its signal aborts. After that, its lock is released,
   * and only guards can stop its writes. By default, the callback keeps the lock until it finishes.
   */
  readonly stopTimeout?: Duration | undefined;
}

interface DistributionInit {
  readonly names: Iterable<string>;
  readonly callback: (name: string, grant: Grant) => unknown;
  readonly options: DistributeOptions;
}

type List = ReadonlyMap<NameId, { readonly name: string; readonly lock: string }>;

/** The most names that a replica may list. That many fill a quarter of a batch's size limit. */
const NAMES_MAX = 10_000;
const RETRY_MS = 1_000;

/** The handle that `locks.distribute` returns, for updating or stopping this replica. @beta */
export class Distribution implements AsyncDisposable {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #callback: DistributionInit['callback'];
  readonly #settings: WorkerSettings;
  readonly #listsPrefix: string;
  readonly #stop: LinkedAbort;
  /** An abort controller for each name that this replica is running. */
  readonly #workers = new Map<NameId, AbortController>();
  /** Promises for all workers, including ones that are still stopping. */
  readonly #runs = new Set<Promise<unknown>>();
  readonly #ended: Promise<void>;
  #list: List;
  #recordChanged = Promise.withResolvers<void>();

  /** @internal */
  constructor(
    name: string,
    context: ClientContext,
    { names, callback, options }: DistributionInit,
  ) {
    if (typeof callback !== 'function')
      throw invalidArgument(
        'The callback must be a function. Call distribute(name, names, callback).',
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
   * Replaces this replica's list of names, and immediately aborts the signals of any that were
   * removed. If the list is unchanged, nothing is sent. If it's invalid, this throws
   * `invalid-argument` and keeps the old list.
   */
  update(names: Iterable<string>): void {
    const list = toList(this.name, names, this.#context.namespace);
    if (list.size === this.#list.size && [...list.keys()].every((id) => this.#list.has(id))) return;
    this.#list = list;
    this.#recordChanged.resolve();
    this.#stopWorkers((id) => !list.has(id));
  }

  /**
   * Hands off all names to the other replicas. It resolves once their locks are released or lost,
   * so don't await it inside the callback.
   */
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

  /**
   * Runs a step in a loop until the signal aborts. Errors are logged, because there's no caller to
   * throw them to.
   */
  async #repeat(signal: AbortSignal, step: () => Promise<void>): Promise<void> {
    const { clock, closing, log } = this.#context;
    while (!signal.aborted) {
      try {
        await step();
      } catch (error) {
        if (signal.aborted || closing()) return;
        const text = `The distribution "${this.name}" is retrying after an error: ${errorMessage(error)}`;
        log('error', text, { distribution: this.name, error });
        await sleep(clock, RETRY_MS, signal).catch(() => {});
      }
    }
  }

  /** Joins the group, and runs this replica's names until the membership is lost or `stop` aborts. */
  async #takePart(stop: AbortSignal): Promise<void> {
    const membership = await this.#join(stop);
    membership.onEnd(membership.abortWith(stop));
    // Delete the record ourselves, because the session may outlive the membership. If the session
    // is lost, the record goes away with it.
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
    const changed = Promise.withResolvers<void>();
    this.#recordChanged = changed;
    await this.#writeRecord(membership, roster.toRecord(this.#list.keys()));
    await abortable(changed.promise, membership.signal);
  }

  /**
   * A session applies its writes in order, so a pending write can't recreate the record after we
   * delete it.
   */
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
        // Assigning long lists takes a while, so do it once per burst of updates to avoid delaying
        // renewals.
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
    const reason = new HoldfastError(
      'cancelled',
      `The distribution "${this.name}" no longer assigns this name to this replica.`,
    );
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
  if (restartDelayMs === 0)
    throw invalidArgument('restartDelay: expected a duration greater than 0');
  const stopTimeoutMs =
    stopTimeout === undefined ? undefined : parseDurationStrict(stopTimeout, 'stopTimeout');
  return { ttl, guards, restartDelayMs, stopTimeoutMs };
}

function toList(distribution: string, names: Iterable<string>, namespace: string): List {
  if (typeof names === 'string' || !names?.[Symbol.iterator])
    throw invalidArgument('names: expected an array or a set of strings');
  const distinct = [...new Set(names)];
  if (distinct.length > NAMES_MAX)
    throw invalidArgument(
      `names: expected at most ${NAMES_MAX}. Group your items so that each name covers several.`,
    );
  return new Map(
    distinct.map((name) => {
      const lock = checkName(`${distribution}/${escapeName(checkText(name, 'names'))}`, namespace);
      return [toNameId(name), { name, lock }];
    }),
  );
}

/**
 * Escapes anything that a lock name can't contain. It also escapes slashes, so that the
 * distributions `a` and `a/b` never share a lock.
 */
function escapeName(name: string): string {
  return name.replace(/[%/]/g, encodeURIComponent).replace(/\.holdfast$/, '%2Eholdfast');
}
