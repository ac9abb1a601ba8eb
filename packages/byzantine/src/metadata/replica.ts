/**
 * A witness's copy of a log: the latest head, the leaves, and the updates it last voted for. A
 * witness only votes when it has every leaf, so a certified state can be rebuilt from any honest
 * witness that signed it (ADR 213).
 */

import { HoldfastError, type StoredRecord } from 'holdfast';
import type { Change } from 'holdfast/backend';
import { SerialQueue } from 'holdfast/internal';
import type { Policy } from '../policy.ts';
import { put, type SignerStore, unchanged } from '../signer-store.ts';
import { leafChange, readLeaves, splitWrites } from './leaves.ts';
import { type Head, MetadataLog, nextGeneration, type State } from './log.ts';
import { listChanges, listGaps, PartReceiver } from './parts.ts';
import { hashJson, hashTrie, type Trie, type Update, update } from './trie.ts';

/** This witness's last vote in a log or any of its successors. */
interface Vote {
  readonly origin: string;
  readonly generation: number;
  readonly updates: readonly Update[];
}

/** The newest certified commit in a log or any of its successors. */
interface LastCommit {
  readonly generation: number;
  readonly number: number;
}

interface VoteSteps<T> {
  /**
   * Runs the slow checks, and throws if one fails. It's only called for a commit that could still
   * get this witness's vote, and for one commit at a time, so replays can't keep a witness busy.
   */
  verify(): Promise<unknown>;
  /** Signs the commit. It must store `changes` in the same write as its decision. */
  sign(changes: readonly Change[]): Promise<T>;
}

interface Copy {
  /** The stored leaves. They lag behind the head until all of that head's leaves have arrived. */
  trie: Trie;
  /** `trie` with the updates from this witness's last vote applied. */
  voted: Trie;
  /** The nodes from every transfer and proposal since this witness's last vote. */
  received: PartReceiver;
  /** The trie that the sequencer is transferring, with gaps for the parts that haven't arrived. */
  target: Trie;
}

export function headKey(origin: string): string {
  return `witness/head/${hashJson(origin)}`;
}

function endedError(): HoldfastError {
  return new HoldfastError(
    'stale-token',
    "This log has been replaced or hasn't started yet. Restart the witnesses, sequencer, holders, and readers with the newest policy.",
  );
}

function newCopy(trie: Trie, voted: readonly Update[]): Copy {
  return { trie, voted: update(trie, voted), received: new PartReceiver(), target: null };
}

function fill({ trie, voted, received }: Copy, root: string, parts?: readonly Trie[]): Trie {
  return received.fill(root, [trie, voted], parts);
}

export class Replica {
  readonly log: MetadataLog;
  readonly #store: SignerStore;
  /** The key prefix for the leaves. A successor log has the same prefix, so it inherits them. */
  readonly #prefix: string;
  readonly #lastCommitKey: string;
  readonly #queue = new SerialQueue();
  #copy: Copy | undefined;

  private constructor(store: SignerStore, log: MetadataLog) {
    this.#store = store;
    this.log = log;
    this.#prefix = `witness/files/${hashJson(log.line.key.name)}/`;
    this.#lastCommitKey = `witness/last-commit/${hashJson(log.line.key.name)}`;
  }

  /**
   * Throws `stale-token` if the policy doesn't list this log, or any error from `MetadataLog.find`.
   */
  static create(store: SignerStore, policy: Policy, origin: unknown): Replica {
    if (!policy.files.some(({ key, id }) => origin === `${key.name}/${id}`)) throw endedError();
    return new Replica(store, MetadataLog.find(policy, `${origin}`));
  }

  /**
   * Throws `stale-token` if this log has been replaced, or if it omits a commit from its
   * predecessor.
   */
  async ensureCurrent(): Promise<void> {
    await this.#ensureNotEnded();
    await this.#ensureNoCommitIsSkipped();
  }

  /**
   * Voting for a successor retires a log permanently, even if the witness's old policy is restored.
   */
  async #ensureNotEnded(): Promise<void> {
    const vote = await this.#readVote();
    if (vote && vote.origin !== this.log.origin && vote.generation >= this.log.line.generation)
      throw endedError();
  }

  /**
   * Every acknowledged commit is stored by a quorum, so a successor log that omits one can't reach
   * a quorum.
   */
  async #ensureNoCommitIsSkipped(): Promise<void> {
    const { last } = await this.#readLastCommit();
    const { generation } = this.log.line;
    if (last.generation < generation && generation < nextGeneration(last.generation, last.number))
      throw new HoldfastError(
        'stale-token',
        `This log leaves out commit ${last.number} of the previous log. Run "holdfast witness sequencer continue" again with the old policy.`,
      );
  }

  /**
   * Stores `head` if it's the newest one. Returns the paths of the parts that are still missing
   * from its trie, or an empty list if this witness is up to date.
   */
  receive(head: Head, parts: readonly Trie[]): Promise<string[]> {
    return this.#inTurn(async (copy) => {
      const trie = fill(copy, head.root, parts);
      if (parts.length > 0) copy.target = trie;
      const newest = await this.#advance(copy, head);
      return hashTrie(copy.trie) === newest.root ? [] : listGaps(trie);
    });
  }

  /**
   * Votes for the updates that turn `state` into `trie`. Throws `stale-token` if the log has moved
   * on, and `unavailable` while leaves are missing.
   */
  vote<T>(
    {
      state,
      updates,
      trie,
    }: { readonly state: State; readonly updates: readonly Update[]; readonly trie: Trie },
    { verify, sign }: VoteSteps<T>,
  ): Promise<T> {
    return this.#inTurn(async (copy) => {
      // Keep the nodes from every proposal, even one that we're too far behind to vote for.
      // Otherwise, a busy log could change faster than the transfers that bring us up to date.
      for (const one of [state.trie, trie]) fill(copy, hashTrie(one), [one]);
      const newest = await this.#advance(copy, state.head);
      // A newer head is fine if it has the proposed root, because one sequencer may retry a commit
      // that another already completed.
      if (newest.number > state.head.number && newest.root !== hashTrie(trie))
        throw new HoldfastError(
          'stale-token',
          `This witness has already seen a different commit (number ${newest.number}).`,
        );
      if (hashTrie(copy.trie) !== newest.root)
        throw new HoldfastError(
          'unavailable',
          'This witness has missed commits and is waiting for the sequencer to send their metadata.',
        );
      await verify();
      const { origin, line } = this.log;
      const vote: Vote = { origin, generation: line.generation, updates };
      const signed = await sign([put(`${this.#prefix}vote`, JSON.stringify(vote))]).catch(
        (error) => {
          if (!HoldfastError.is(error, 'stale-token')) this.#copy = undefined;
          throw error;
        },
      );
      this.#copy = newCopy(copy.trie, updates);
      return signed;
    });
  }

  /**
   * Returns the trie with the given root hash. Throws `unavailable` if this witness doesn't have
   * it.
   */
  find(root: unknown): Promise<Trie> {
    return this.#inTurn(async ({ trie, voted }) => {
      for (const one of [trie, voted]) if (hashTrie(one) === root) return one;
      throw new HoldfastError(
        'unavailable',
        'This witness has the metadata for a different commit.',
      );
    });
  }

  #inTurn<T>(callback: (copy: Copy) => Promise<T>): Promise<T> {
    return this.#queue.next(async () => {
      await this.#ensureNotEnded();
      this.#copy ??= await this.#load();
      this.#copy.received.trim(this.#copy.target);
      return await callback(this.#copy);
    });
  }

  async #load(): Promise<Copy> {
    const trie = await readLeaves((query) => this.#store.read(query), this.#prefix);
    return newCopy(trie, (await this.#readVote())?.updates ?? []);
  }

  async #readVote(): Promise<Vote | undefined> {
    const record = await this.#store.get(`${this.#prefix}vote`);
    return record && JSON.parse(record.value);
  }

  async #readLastCommit(): Promise<{ record: StoredRecord | undefined; last: LastCommit }> {
    const record = await this.#store.get(this.#lastCommitKey);
    return { record, last: record ? JSON.parse(record.value) : { generation: 0, number: 0 } };
  }

  /**
   * Stores `offered` if it's newer than our head, and returns the newest head. The stored leaves
   * are only updated once all of that head's leaves have arrived.
   */
  async #advance(copy: Copy, offered: Head): Promise<Head> {
    // Only check a log that has no commits yet. A certified commit proves that a quorum already
    // accepted the log's starting point.
    if (offered.number === 0) await this.#ensureNoCommitIsSkipped();
    const head = await this.#storeHead(offered);
    const next = fill(copy, head.root);
    if (hashTrie(copy.trie) === head.root || listGaps(next).length > 0) return head;
    const changes = listChanges(copy.trie, next).map((one) => leafChange(this.#prefix, one));
    // Drop the cached copy during the writes. If one fails, we have to reload the leaves from the
    // store.
    this.#copy = undefined;
    for (const some of splitWrites(changes))
      await this.#store.change(async () => ({ expect: [], changes: some }));
    copy.trie = next;
    copy.voted = next;
    this.#copy = copy;
    return head;
  }

  async #storeHead(offered: Head): Promise<Head> {
    const key = headKey(this.log.origin);
    let newest = offered;
    await this.#store.change(async () => {
      const stored = await this.#store.get(key);
      const known = this.log.readHead(stored?.value ?? '');
      newest = known.number >= offered.number ? known : offered;
      if (newest === known) return undefined;
      const { record, last } = await this.#readLastCommit();
      const commit: LastCommit = { generation: this.log.line.generation, number: offered.number };
      const later = commit.generation < last.generation ? last : commit;
      return {
        expect: [unchanged(key, stored), unchanged(this.#lastCommitKey, record)],
        changes: [put(key, offered.text), put(this.#lastCommitKey, JSON.stringify(later))],
      };
    });
    return newest;
  }
}
