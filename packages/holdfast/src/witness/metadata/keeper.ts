/**
 * The keeper orders the commits of a log and serves proofs. It has the trie in memory. Its engine has one record for
 * each leaf and one for its progress, so commits leave no garbage.
 *
 * A proposal is stored by compare-and-set before a witness sees it. So keepers that share an engine never split the
 * votes, and each completes what another has begun.
 */
import { SerialQueue } from '../../base/collections/serial-queue.ts';
import { parseObject } from '../../base/text.ts';
import type { Client } from '../../client/client.ts';
import type { Change, StoredRecord } from '../../engine/contract.ts';
import { readPages } from '../../engine/pages.ts';
import type { Witnesses } from '../../model/certification.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { readText, requireGroup, type WitnessGroup } from '../group.ts';
import { parseSecretKey, type SignerKey, signNote } from '../note.ts';
import { BODY_BYTES_MAX } from '../requests.ts';
import { applyPlan, put, readRecords, unchanged } from '../signer-store.ts';
import { admitCommit, CHANGES_MAX, markKey, readCommit, readMark } from './commit.ts';
import { MetadataLog, type State } from './log.ts';
import { hashJson, hashTrie, type Trie, type Update, update, writeProof } from './trie.ts';
import { certifyCommit, exchangeHeads, type Proposal } from './witnessing.ts';

const WAITING_MAX = 1_000;

export interface Keeper {
  /** Answers a request of `guardMetadata`, over any transport. */
  answer(request: string): Promise<string>;
}

export interface KeeperOptions {
  readonly witnesses: Witnesses;
  /** The file with the secret key of the log. */
  readonly key: string | URL;
}

/** The answer is a state: with a proof of the commit's mark, of the keys, or without keys of everything. */
export type KeeperRequest =
  | Pick<Proposal, 'commit'>
  | { readonly atLeast: number; readonly keys: readonly string[] | undefined };

interface Progress {
  readonly origin: string;
  readonly generation: number;
  readonly head: string;
  readonly pending?: { readonly proposal: Proposal; readonly updates: readonly Update[] };
}

interface Stored {
  readonly record: StoredRecord | undefined;
  readonly history: string;
  readonly progress: Progress | undefined;
}

/** Keeps a log in the engine of `hf`, until that closes. Errors: `invalid-argument`, `unsupported`, `corrupt`. */
export async function openKeeper(hf: Client, options: KeeperOptions): Promise<Keeper> {
  checkOptions(options, { witnesses: true, key: true });
  if (!hf?.context) throw invalidArgument('hf: expected the result of `await connect(…)`');
  if (!hf.engine.properties.allowsPermanentRecords)
    throw new HoldfastError('unsupported', 'a keeper needs an engine that loses no writes');
  const keeper = new LogKeeper(
    hf,
    requireGroup(options.witnesses),
    parseSecretKey(await readText(options.key, 'key')),
  );
  await keeper.load();
  // The holder of a stored proposal may be about to be revoked. If witnesses are down, the next commit tries again.
  await keeper.catchUp().catch(() => {});
  return keeper;
}

export class LogKeeper implements Keeper {
  readonly #hf: Client;
  readonly #group: WitnessGroup;
  readonly #key: SignerKey;
  readonly #log: MetadataLog;
  readonly #prefix: string;
  readonly #queue = new SerialQueue();
  #waiting = 0;
  #state: State | undefined;

  constructor(hf: Client, group: WitnessGroup, key: SignerKey) {
    this.#hf = hf;
    this.#group = group;
    this.#key = key;
    this.#log = MetadataLog.find(group.policy, key.name);
    this.#prefix = `${hf.context.namespace}keeper/${hashJson(key.name)}/`;
    if (this.#log.line.key.text !== key.text)
      throw invalidArgument(`the policy has another key for ${key.name}`);
  }

  async answer(request: string): Promise<string> {
    const { commit, keys, atLeast } = parseObject(request) ?? {};
    if (commit) return await this.#commit(commit);
    const areKeys =
      Array.isArray(keys) &&
      keys.length <= CHANGES_MAX &&
      keys.every((key) => typeof key === 'string');
    if (typeof atLeast !== 'number' || !(areKeys || keys === undefined))
      throw invalidArgument('this is not a request for a keeper');
    if (!this.#state || this.#state.head.number < atLeast) await this.#inTurn(() => this.catchUp());
    return JSON.stringify(this.#prove(keys));
  }

  #prove(keys: readonly string[] | undefined): Pick<Proposal, 'head' | 'proof'> {
    const { head, trie } = this.#state!;
    return { head: head.text, proof: writeProof(trie, keys) };
  }

  async #commit(given: unknown): Promise<string> {
    const signed = await readCommit(given, this.#group);
    const { commit, writer } = signed;
    return await this.#inTurn(async () => {
      const stored = await this.catchUp();
      const { head, trie } = this.#state!;
      // Otherwise the mark shows the holder which commit has come instead.
      if (commit.previous === readMark(trie, writer).digest) {
        const updates = admitCommit(this.#log, { head, trie }, signed);
        const { checkpoint } = this.#log.draftHead(head, hashTrie(update(trie, updates)));
        const before = this.#prove(updates.map(([key]) => key));
        const proposal = { ...before, commit, signature: signNote(checkpoint, this.#key) };
        // A stored proposal that the witnesses refuse would stop the log.
        if (Buffer.byteLength(JSON.stringify(proposal)) > BODY_BYTES_MAX)
          throw invalidArgument('this commit is too large: split it');
        await this.#save(stored, { head: head.text, pending: { proposal, updates } });
        await this.catchUp();
      }
      return JSON.stringify(this.#prove([markKey(writer)]));
    });
  }

  async #inTurn<T>(work: () => Promise<T>): Promise<T> {
    if (this.#waiting >= WAITING_MAX)
      throw new HoldfastError('resource-exhausted', 'too many requests are waiting');
    this.#waiting++;
    return await this.#queue.next(work).finally(() => this.#waiting--);
  }

  /** Completes the stored proposal, if there is one. */
  async catchUp(): Promise<Stored> {
    for (;;) {
      const stored = await this.load();
      if (!stored.progress?.pending) return stored;
      const { proposal, updates } = stored.progress.pending;
      const trie = update(this.#state!.trie, updates);
      const draft = this.#log.draftHead(this.#state!.head, hashTrie(trie));
      const head = await certifyCommit(this.#log, { proposal, draft }, this.#group);
      // A successor log starts from the head of the witnesses, so the stored leaves must never be ahead of it.
      await exchangeHeads(this.#log, this.#group, head);
      await this.#save(stored, { head: head.text }, updates);
      this.#state = { head, trie };
    }
  }

  /** Reads the leaves again only if another keeper has changed them. */
  async load(): Promise<Stored> {
    for (;;) {
      const stored = await this.#readProgress();
      const { progress, record } = stored;
      const isOwn = progress?.origin === this.#log.origin;
      if (progress && !isOwn && progress.generation >= this.#log.line.generation) {
        throw invalidArgument(
          `this store belongs to the log ${progress.origin}: use the newest policy`,
        );
      }
      const head = this.#log.readHead(isOwn ? progress.head : '');
      const known =
        this.#state?.head.root === head.root ? this.#state.trie : await this.#readLeaves();
      // The last proposal of the previous log may have been certified.
      const updates =
        isOwn || hashTrie(known) === head.root ? [] : (progress?.pending?.updates ?? []);
      const trie = update(known, updates);
      if (hashTrie(trie) !== head.root) {
        if ((await this.#readProgress()).record?.version !== record?.version) continue;
        throw new HoldfastError(
          'corrupt',
          `this store does not have the files of commit ${head.number} of ${this.#log.origin}`,
        );
      }
      if (isOwn || (await this.#save(stored, { head: '' }, updates))) this.#state = { head, trie };
      if (isOwn) return stored;
    }
  }

  async #readProgress(): Promise<Stored> {
    const { items, history } = await readRecords(this.#hf, {
      exactly: [`${this.#prefix}progress`],
    });
    return { record: items[0], history, progress: items[0] && JSON.parse(items[0].value) };
  }

  async #readLeaves(): Promise<Trie> {
    let trie: Trie = null;
    for await (const page of readPages(
      (query) => readRecords(this.#hf, query),
      `${this.#prefix}leaf/`,
    )) {
      const leaves = page.map(({ value }) => JSON.parse(value));
      trie = update(trie, leaves);
    }
    return trie;
  }

  /** Returns false if another keeper was faster. */
  #save(
    { record, history }: Stored,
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
    return applyPlan(this.#hf, { expect: [unchanged(key, record)], changes }, history);
  }

  toChange([key, value]: Update): Change {
    return {
      key: `${this.#prefix}leaf/${hashJson(key)}`,
      value: value && JSON.stringify([key, value]),
    };
  }
}
