/**
 * What a witness keeps of a log: the newest head, one copy of the leaves, and the updates of its last vote. It votes only
 * if it has all leaves, so each certified state can be rebuilt from any of its honest signers (ADR 213).
 */
import { SerialQueue } from '../../base/collections/serial-queue.ts';
import type { Change } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Policy } from '../policy.ts';
import { put, type SignerStore, unchanged } from '../signer-store.ts';
import { leafChange, readLeaves, splitWrites } from './leaves.ts';
import { type Head, MetadataLog, type State } from './log.ts';
import { fillGaps, listChanges, listGaps } from './parts.ts';
import { hashJson, hashTrie, type Trie, type Update, update } from './trie.ts';

/** The last vote for any log of one name. */
interface Vote {
  readonly origin: string;
  readonly generation: number;
  readonly updates: readonly Update[];
}

interface Copy {
  /** The stored leaves. They are older than the head while `next` has gaps. */
  trie: Trie;
  /** `trie` after the updates of the last vote. */
  voted: Trie;
  /** What the witness has of the leaves of the head. */
  next: Trie;
}

export function headKey(origin: string): string {
  return `witness/head/${hashJson(origin)}`;
}

function endedError(): HoldfastError {
  return new HoldfastError(
    'stale',
    'this log has ended or has not begun: restart witnesses, keeper, holders and readers with the newest policy',
  );
}

export class Replica {
  readonly log: MetadataLog;
  readonly #store: SignerStore;
  /** A successor has the same prefix, and so takes the leaves over. */
  readonly #prefix: string;
  readonly #queue = new SerialQueue();
  #copy: Copy | undefined;

  private constructor(store: SignerStore, log: MetadataLog) {
    this.#store = store;
    this.log = log;
    this.#prefix = `witness/files/${hashJson(log.line.key.name)}/`;
  }

  /** Errors: `stale` unless the policy has this log, and those of `MetadataLog.find`. */
  static create(store: SignerStore, policy: Policy, origin: unknown): Replica {
    if (!policy.files.some(({ key, id }) => origin === `${key.name}/${id}`)) throw endedError();
    return new Replica(store, MetadataLog.find(policy, `${origin}`));
  }

  /** A vote for a successor ends a log for good, also if the witness gets its old policy back. Errors: `stale`. */
  async ensureCurrent(): Promise<void> {
    const vote = await this.#readVote();
    if (vote && vote.origin !== this.log.origin && vote.generation >= this.log.line.generation)
      throw endedError();
  }

  /** Stores the head if it is the newest. Returns the gaps that are left in the leaves of the newest. */
  receive(head: Head, parts: readonly Trie[]): Promise<string[]> {
    return this.#inTurn(async (copy) => {
      await this.#advance(copy, head, parts);
      return listGaps(copy.next);
    });
  }

  /**
   * Votes for the updates that turn `state` into `trie`. `sign` must store the changes that it gets with its decision.
   * Errors: `stale`; `unavailable` while leaves are missing.
   */
  vote<T>(
    {
      state,
      updates,
      trie,
    }: { readonly state: State; readonly updates: readonly Update[]; readonly trie: Trie },
    sign: (changes: readonly Change[]) => Promise<T>,
  ): Promise<T> {
    return this.#inTurn(async (copy) => {
      const newest = await this.#advance(copy, state.head, [state.trie, trie]);
      // A keeper may repeat a commit that another keeper has completed.
      if (newest.number > state.head.number && newest.root !== hashTrie(trie))
        throw new HoldfastError(
          'stale',
          `it has seen another commit, with the number ${newest.number}`,
        );
      if (hashTrie(copy.trie) !== newest.root)
        throw new HoldfastError(
          'unavailable',
          'it has missed commits, and waits for the keeper to send their files',
        );
      const { origin, line } = this.log;
      const vote: Vote = { origin, generation: line.generation, updates };
      const signed = await sign([put(`${this.#prefix}vote`, JSON.stringify(vote))]).catch(
        (error) => {
          if (!HoldfastError.is(error, 'stale')) this.#copy = undefined;
          throw error;
        },
      );
      copy.voted = update(copy.trie, updates);
      return signed;
    });
  }

  /** Errors: `unavailable`. */
  find(root: unknown): Promise<Trie> {
    return this.#inTurn(async ({ trie, voted }) => {
      for (const one of [trie, voted]) if (hashTrie(one) === root) return one;
      throw new HoldfastError('unavailable', 'it has the files of another commit');
    });
  }

  #inTurn<T>(work: (copy: Copy) => Promise<T>): Promise<T> {
    return this.#queue.next(async () => {
      await this.ensureCurrent();
      this.#copy ??= await this.#load();
      return await work(this.#copy);
    });
  }

  async #load(): Promise<Copy> {
    const trie = await readLeaves((query) => this.#store.read(query), this.#prefix);
    return { trie, voted: update(trie, (await this.#readVote())?.updates ?? []), next: trie };
  }

  async #readVote(): Promise<Vote | undefined> {
    const record = await this.#store.get(`${this.#prefix}vote`);
    return record && JSON.parse(record.value);
  }

  /** Returns the newest head. The stored leaves change only when all those of that head are here. */
  async #advance(copy: Copy, offered: Head, parts: readonly Trie[]): Promise<Head> {
    const head = await this.#storeHead(offered);
    copy.next = fillGaps(head.root, [copy.trie, copy.voted, copy.next], parts);
    if (hashTrie(copy.trie) === head.root || listGaps(copy.next).length > 0) return head;
    const changes = listChanges(copy.trie, copy.next).map((one) => leafChange(this.#prefix, one));
    // After a write that fails, only the store knows which leaves it has.
    this.#copy = undefined;
    for (const some of splitWrites(changes))
      await this.#store.change(async () => ({ expect: [], changes: some }));
    copy.trie = copy.next;
    copy.voted = copy.next;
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
      return { expect: [unchanged(key, stored)], changes: [put(key, offered.text)] };
    });
    return newest;
  }
}
