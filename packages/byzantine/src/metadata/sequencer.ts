/**
 * The sequencer orders a log's commits and serves proofs. It keeps the trie in memory and stores
 * one backend record per leaf, plus one for its progress, so commits don't leave garbage behind.
 *
 * Each proposal is stored with compare-and-set before any witness sees it. That way, sequencers
 * that share a backend never split the vote, and any of them can finish a commit that another
 * started. If the store loses commits, the sequencer recovers the leaves from the witnesses.
 */

import { HoldfastError, type LockClient, type StoredRecord, type Witnesses } from 'holdfast';
import { type Change, invalidArgument } from 'holdfast/backend';
import { checkOptions, parseObject, SerialQueue } from 'holdfast/internal';
import { readText, requireGroup, type WitnessGroup } from '../group.ts';
import { parseSecretKey, type SignerKey, signNote } from '../note.ts';
import type { KnownWitness } from '../policy.ts';
import { BODY_BYTES_MAX } from '../requests.ts';
import { applyPlan, put, readRecords, unchanged } from '../signer-store.ts';
import { acceptCommit, CHANGES_MAX, markKey, parseCommit, readMark } from './commit.ts';
import { leafChange, readLeaves, splitWrites } from './leaves.ts';
import { type Head, MetadataLog, type State } from './log.ts';
import { listChanges } from './parts.ts';
import { fetchLeaves, LeafSupplier, type Link } from './transfer.ts';
import { hashJson, hashTrie, type Trie, type Update, update, writeProof } from './trie.ts';
import { certifyCommit, exchangeHeads, type Proposal } from './witnessing.ts';

const WAITING_MAX = 1_000;

/** @beta */
export interface Sequencer {
  /** Handles a request from `guardMetadata`, regardless of the transport. */
  handle(request: string): Promise<string>;
}

export interface SequencerOptions {
  readonly witnesses: Witnesses;
  /** The path to the log's secret key file. */
  readonly key: string | URL;
}

/**
 * A commit or a read. The response to either one is a head and a proof. For a commit, the proof
 * covers the lock's mark. For a read, it covers `keys`, or the entire trie if `keys` is undefined.
 */
export type SequencerRequest =
  | Pick<Proposal, 'commit'>
  | { readonly atLeast: number; readonly keys: readonly string[] | undefined };

interface Progress {
  readonly origin: string;
  readonly generation: number;
  readonly head: string;
  readonly pending?: Pending;
}

interface Pending {
  readonly proposal: Proposal;
  readonly updates: readonly Update[];
}

/** A search for missed commits that's queued but hasn't started yet. */
interface Refresh {
  /** The highest commit number that any waiting reader has asked for. */
  atLeast: number;
  readers: number;
  readonly done: Promise<void>;
}

interface Stored {
  readonly record: StoredRecord | undefined;
  readonly epoch: string;
  readonly progress: Progress | undefined;
}

/**
 * Opens a sequencer that stores its log in the backend behind `locks`, and runs until `locks` is
 * closed. Throws `invalid-argument`, `unsupported`, or any error from `load`.
 */
export async function openSequencer(
  locks: LockClient,
  options: SequencerOptions,
): Promise<Sequencer> {
  checkOptions(options, { witnesses: true, key: true });
  if (!locks?.context) throw invalidArgument('locks must be the result of `await connect(…)`.');
  if (!locks.backend.properties.allowsPermanentRecords)
    throw new HoldfastError(
      'unsupported',
      "A sequencer requires a backend that can't lose writes. Use a directory, for example.",
    );
  const sequencer = new LogSequencer(
    locks,
    requireGroup(options.witnesses),
    parseSecretKey(await readText(options.key, 'key')),
  );
  await sequencer.load();
  // Finish any stored proposal now, because its holder could be revoked later. If the witnesses are
  // down, the next commit retries.
  await sequencer.recover().catch(() => {});
  return sequencer;
}

export class LogSequencer implements Sequencer {
  readonly #locks: LockClient;
  readonly #group: WitnessGroup;
  readonly #key: SignerKey;
  readonly #log: MetadataLog;
  readonly #prefix: string;
  readonly #queue = new SerialQueue();
  readonly #supplier: LeafSupplier;
  #waiting = 0;
  #nextRefresh: Refresh | undefined;
  #state: State | undefined;

  constructor(locks: LockClient, group: WitnessGroup, key: SignerKey) {
    this.#locks = locks;
    this.#group = group;
    this.#key = key;
    this.#log = MetadataLog.find(group.policy, key.name);
    this.#prefix = `${locks.context.namespace}sequencer/${hashJson(key.name)}/`;
    this.#supplier = new LeafSupplier(this.#link, () => this.#state!);
    if (this.#log.line.key.text !== key.text)
      throw invalidArgument(`The policy lists a different key for ${key.name}.`);
  }

  get #link(): Link {
    const { clock, fetch } = this.#group;
    return { log: this.#log, key: this.#key, clock, fetch, signal: this.#locks.context.closed };
  }

  async handle(request: string): Promise<string> {
    const { commit, keys, atLeast } = parseObject(request) ?? {};
    if (commit) return await this.#commit(commit);
    const areKeys =
      Array.isArray(keys) &&
      keys.length <= CHANGES_MAX &&
      keys.every((key) => typeof key === 'string');
    if (typeof atLeast !== 'number' || !(areKeys || keys === undefined))
      throw invalidArgument('This is not a valid sequencer request.');
    if (!this.#state || this.#state.head.number < atLeast) await this.#refresh(atLeast);
    return JSON.stringify(this.#prove(keys));
  }

  /**
   * Looks for commits that this sequencer has missed. Anyone can ask for a commit that doesn't
   * exist, so all waiting readers share one place in the queue.
   */
  #refresh(atLeast: number): Promise<void> {
    this.#nextRefresh ??= {
      atLeast,
      readers: 0,
      done: this.#queue.next(async () => {
        // A reader that arrives from now on may need a commit that this refresh misses.
        const wanted = this.#nextRefresh!.atLeast;
        this.#nextRefresh = undefined;
        await this.#catchUp();
        if (this.#state!.head.number < wanted) await this.recover();
      }),
    };
    const refresh = this.#nextRefresh;
    ensureRoom(refresh.readers);
    refresh.readers++;
    refresh.atLeast = Math.max(refresh.atLeast, atLeast);
    return refresh.done;
  }

  #prove(keys: readonly string[] | undefined): Pick<Proposal, 'head' | 'proof'> {
    const { head, trie } = this.#state!;
    return { head: head.text, proof: writeProof(trie, keys) };
  }

  async #commit(given: unknown): Promise<string> {
    const signed = parseCommit(given);
    const { commit, writer } = signed;
    await this.#group.verify(commit.certificate);
    return await this.#inTurn(async () => {
      const stored = await this.#catchUp();
      const { head, trie } = this.#state!;
      // If another commit got there first, skip this one. The holder finds out from the mark we
      // return.
      if (commit.previous === readMark(trie, writer).digest) {
        const updates = acceptCommit(this.#log, { head, trie }, signed);
        const { checkpoint } = this.#log.draftHead(head, hashTrie(update(trie, updates)));
        const before = this.#prove(updates.map(([key]) => key));
        const proposal = { ...before, commit, signature: signNote(checkpoint, this.#key) };
        // Check the size before storing the proposal. If the witnesses rejected it later, the log
        // would be stuck.
        if (Buffer.byteLength(JSON.stringify(proposal)) > BODY_BYTES_MAX)
          throw invalidArgument('This commit is too large. Split it into smaller commits.');
        await this.#save(stored, { head: head.text, pending: { proposal, updates } });
        await this.#catchUp();
      }
      return JSON.stringify(this.#prove([markKey(writer)]));
    });
  }

  async #inTurn<T>(callback: () => Promise<T>): Promise<T> {
    ensureRoom(this.#waiting);
    this.#waiting++;
    return await this.#queue.next(callback).finally(() => this.#waiting--);
  }

  /**
   * Updates the store to the witnesses' newest commit, and then sends lagging witnesses any leaves
   * they're missing.
   */
  async recover(): Promise<void> {
    await this.#followWitnesses(await this.#catchUp());
    await this.load();
    this.#supplier.supply(this.#log.policy.witnesses);
  }

  /** Completes the stored proposal, if there is one. */
  async #catchUp(): Promise<Stored> {
    for (;;) {
      const stored = await this.load();
      if (!stored.progress?.pending) return stored;
      try {
        await this.#complete(stored, stored.progress.pending);
      } catch (error) {
        // A witness that's missing leaves rejects every proposal, so start sending them.
        this.#supplier.supply(this.#log.policy.witnesses);
        // If the log has moved past this proposal, drop it, no matter why the witnesses rejected
        // it.
        if (await this.#followWitnesses(stored)) continue;
        if (!HoldfastError.is(error, 'stale-token')) throw error;
        throw new HoldfastError(
          'stale-token',
          `The witnesses voted for a commit that this store has lost. Recover with "holdfast witness sequencer continue". Cause: ${error.message}`,
        );
      }
    }
  }

  async #complete(stored: Stored, { proposal, updates }: Pending): Promise<void> {
    const trie = update(this.#state!.trie, updates);
    const draft = this.#log.draftHead(this.#state!.head, hashTrie(trie));
    const head = await certifyCommit(this.#log, { proposal, draft }, this.#group);
    // Give the witnesses the new head before we store its leaves. A successor log starts from the
    // witnesses' head, so our store must never be ahead of it.
    await exchangeHeads(this.#log, this.#group, { offered: head });
    await this.#save(stored, { head: head.text }, updates);
    this.#state = { head, trie };
    const hasSigned = ({ key }: KnownWitness) => head.cosignatures.some(({ by }) => by === key);
    this.#supplier.supply(this.#log.policy.witnesses.filter((one) => !hasSigned(one)));
  }

  /**
   * Restores the witnesses' newest commit into the store. Returns false if the store isn't behind.
   */
  async #followWitnesses(stored: Stored): Promise<boolean> {
    const [newest] = await exchangeHeads(this.#log, this.#group);
    if (newest!.number <= this.#readHead(stored).number) return false;
    await this.#restore(stored, newest!, await this.#readLeaves());
    return true;
  }

  /**
   * Loads the log's state, and only rereads the leaves if another sequencer changed them. Missing
   * leaves are fetched from the witnesses. Throws `unavailable` if that fails, or `stale-token` if
   * the witnesses reject this log.
   */
  async load(): Promise<Stored> {
    for (;;) {
      const stored = await this.#readProgress();
      const head = this.#readHead(stored);
      const trie =
        this.#state?.head.root === head.root ? this.#state.trie : await this.#readLeaves();
      if (hashTrie(trie) === head.root) {
        this.#state = { head, trie };
        if (stored.progress?.origin === this.#log.origin) return stored;
        await this.#save(stored, { head: '' });
      } else if ((await this.#readProgress()).record?.version === stored.record?.version) {
        if (!(await this.#followWitnesses(stored))) await this.#restore(stored, head, trie);
      }
    }
  }

  /**
   * Replaces the stored leaves (`known`) with the leaves of `head`. Stops if another sequencer
   * writes to the store first.
   */
  async #restore(stored: Stored, head: Head, known: Trie): Promise<void> {
    const trie = await fetchLeaves(this.#link, head.root, known);
    const expect = [unchanged(`${this.#prefix}progress`, stored.record)];
    for (const changes of splitWrites(listChanges(known, trie).map((one) => this.toChange(one)))) {
      if (!(await applyPlan(this.#locks, { expect, changes }, stored.epoch))) return;
    }
    // If the head hasn't changed, keep the stored proposal, because witnesses may have voted for
    // it.
    if (stored.progress?.head !== head.text) await this.#save(stored, { head: head.text });
    this.#state = { head, trie };
  }

  /**
   * Returns the stored head, or the start of this log if the store belongs to an earlier log.
   * Throws `invalid-argument` if the store belongs to any other log.
   */
  #readHead({ progress }: Stored): Head {
    if (progress?.origin === this.#log.origin) return this.#log.readHead(progress.head);
    if (!progress || progress.generation < this.#log.line.generation) return this.#log.readHead('');
    throw invalidArgument(
      `This store belongs to the log ${progress.origin}. Use the newest policy.`,
    );
  }

  async #readProgress(): Promise<Stored> {
    const { items, epoch } = await readRecords(this.#locks, {
      exactly: [`${this.#prefix}progress`],
    });
    return { record: items[0], epoch, progress: items[0] && JSON.parse(items[0].value) };
  }

  #readLeaves(): Promise<Trie> {
    return readLeaves((query) => readRecords(this.#locks, query), this.#prefix);
  }

  /**
   * Stores the log's progress along with `updates`. Returns false if another sequencer wrote first.
   */
  #save(
    { record, epoch }: Stored,
    next: Pick<Progress, 'head' | 'pending'>,
    updates: readonly Update[] = [],
  ): Promise<boolean> {
    const key = `${this.#prefix}progress`;
    const progress: Progress = {
      origin: this.#log.origin,
      generation: this.#log.line.generation,
      ...next,
    };
    const changes = [
      put(key, JSON.stringify(progress)),
      ...updates.map((one) => this.toChange(one)),
    ];
    return applyPlan(this.#locks, { expect: [unchanged(key, record)], changes }, epoch);
  }

  toChange(one: Update): Change {
    return leafChange(this.#prefix, one);
  }
}

function ensureRoom(waiting: number): void {
  if (waiting < WAITING_MAX) return;
  throw new HoldfastError('resource-exhausted', 'Too many requests are waiting. Try again later.');
}
