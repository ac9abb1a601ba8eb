/**
 * A log that can only grow. Each addition gives a checkpoint that the log and its witnesses sign, so its owner cannot show
 * one history to some readers and another one to others. A proof file shows that an entry is in it.
 */
import { type Bytes, utf8 } from '../base/bytes.ts';
import type { Change, Engine, StoredRecord } from '../engine/contract.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { type AskOptions, askWitnesses, type Post } from './ask.ts';
import {
  type Checkpoint,
  parseCheckpoint,
  parseHashes,
  parseSize,
  writeCheckpointText,
  writeProofFile,
} from './checkpoint.ts';
import { LOG_KEY, parseNote, type SignerKey, signNote, toBase64, verifyNote } from './note.ts';
import { type KnownWitness, type Policy, parsePolicy } from './policy.ts';
import { type Plan, put, SignerStore, unchanged } from './signer-store.ts';
import {
  completedNodes,
  consistencyProof,
  hashLeaf,
  inclusionProof,
  type ReadNode,
  rootHash,
} from './tree.ts';

/** Entries per transaction. Each entry adds two tree nodes on average. */
const BATCH = 32;
/** The newest checkpoint, signed by the log. */
const HEAD = 'log/head';
/** The newest checkpoint that the witnesses have signed, too. */
const CERTIFIED = 'log/certified';

export interface LogOptions extends Omit<AskOptions, 'signal'> {
  /** Such as `example.com/orders`. Only needed for a new log. */
  readonly name?: string | undefined;
}

export class CertifiedLog {
  readonly #engine: Engine;
  readonly #store: SignerStore;
  readonly #options: LogOptions;
  /** The log size that each witness has last signed, by the key of the witness. */
  readonly #known = new Map<string, number>();

  private constructor(engine: Engine, store: SignerStore, options: LogOptions) {
    this.#engine = engine;
    this.#store = store;
    this.#options = options;
  }

  /**
   * The store belongs to this log alone, and is closed with it. Errors: `unsupported` if the store was copied or
   * restored.
   */
  static async open(engine: Engine, options: LogOptions = {}): Promise<CertifiedLog> {
    try {
      const store = await SignerStore.open(engine, LOG_KEY, options.name);
      return new CertifiedLog(engine, store, options);
    } catch (error) {
      await engine.close();
      throw error;
    }
  }

  async close(): Promise<void> {
    await this.#store.close();
    await this.#engine.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** The public key, `NAME+ID+KEY`, for policy files and `holdfast witness --log`. */
  get key(): string {
    return this.#signer.text;
  }

  get #signer(): SignerKey {
    return this.#store.key;
  }

  async size(): Promise<number> {
    return readHead(await this.#store.get(HEAD))?.size ?? 0;
  }

  /**
   * Adds entries durably, and returns the index of the first one. With `from`, nothing is added unless the log has
   * exactly that size. Errors: `conflict`. Its outcome is `unknown` if only some entries were added, as when another
   * process wrote between two batches.
   */
  async add(entries: readonly (string | Bytes)[], from?: number): Promise<number> {
    let [first, next] = [from, from];
    for (let at = 0; at < entries.length; at += BATCH) {
      const leaves = entries.slice(at, at + BATCH).map(hashLeaf);
      await this.#store
        .change(async () => {
          const { place, ...change } = await this.#planEntries(leaves, next);
          if (at === 0) first = place;
          return change;
        })
        .catch((error: unknown) => {
          if (at === 0) throw error;
          const text = `only the first ${at} of ${entries.length} entries are in the log, from ${first} on: ${error}`;
          throw new HoldfastError('conflict', text, { outcome: 'unknown', cause: error });
        });
      // Other processes must not add entries in between.
      next = first! + at + leaves.length;
    }
    return first ?? (await this.size());
  }

  async #planEntries(
    leaves: readonly Bytes[],
    from: number | undefined,
  ): Promise<Plan & { readonly place: number }> {
    const stored = await this.#store.get(HEAD);
    const first = readHead(stored)?.size ?? 0;
    if (from !== undefined && from !== first) {
      throw new HoldfastError('conflict', `the log has ${first} entries, and not ${from}`);
    }
    const added = new Map<string, Bytes>();
    const read: ReadNode = (level, index) =>
      added.get(`${level}/${index}`) ?? this.#read(level, index);
    for (const [i, leaf] of leaves.entries()) {
      for (const { level, index, hash } of await completedNodes(first + i, leaf, read)) {
        added.set(`${level}/${index}`, hash);
      }
    }
    const size = first + leaves.length;
    const head = writeCheckpointText(this.#signer.name, { size, root: await rootHash(size, read) });
    const changes: Change[] = [...added].map(([place, hash]) =>
      put(nodeKey(place), toBase64(hash)),
    );
    changes.push(put(HEAD, `${head}\n${signNote(head, this.#signer)}\n`));
    return { place: first, expect: [unchanged(HEAD, stored)], changes };
  }

  /**
   * Lets the witnesses sign the newest checkpoint, and returns it with the signatures of a quorum. Errors: `unavailable` if too
   * few witnesses answer. Entries stay in the log, and the next call includes them.
   */
  async certify(
    policy: string | Policy,
    { signal }: Pick<AskOptions, 'signal'> = {},
  ): Promise<string> {
    const known = typeof policy === 'string' ? parsePolicy(policy) : policy;
    const head = await this.#store.get(HEAD);
    if (!head) throw invalidArgument('this log has no entries yet');
    const checkpoint = parseCheckpoint(head.value);
    const lines = await askWitnesses(
      known,
      (witness, post) => this.#askForSignature(witness, post, checkpoint),
      { ...this.#options, signal },
    );
    const certified = `${head.value}${lines.map((line) => `${line}\n`).join('')}`;
    await this.#store.change(async () => {
      const stored = await this.#store.get(CERTIFIED);
      if ((readHead(stored)?.size ?? 0) > checkpoint.size) return undefined;
      return { expect: [unchanged(CERTIFIED, stored)], changes: [put(CERTIFIED, certified)] };
    });
    return certified;
  }

  /** If the witness has last signed a different log size, it replies with that size and is asked once more. */
  async #askForSignature(
    { key }: KnownWitness,
    post: Post,
    { note, size }: Checkpoint,
  ): Promise<string> {
    const signed = `${note.text}\n${signNote(note.text, this.#signer)}\n`;
    const send = async (old: number): Promise<string> => {
      const proof = await consistencyProof(old, size, (level, index) => this.#read(level, index));
      const lines = [`old ${old}`, ...proof.map(toBase64), '', signed];
      return await post('add-checkpoint', lines.join('\n'));
    };
    const answer = await send(this.#known.get(key.text) ?? 0).catch(async (error: unknown) => {
      if (!HoldfastError.is(error, 'stale')) throw error;
      const old = parseSize(error.message);
      if (old <= size) return await send(old);
      throw new HoldfastError('stale', `it has signed ${old} entries of this log`);
    });
    const [found] = verifyNote(parseNote(`${note.text}\n${answer}`), [key]);
    if (!found) throw new HoldfastError('proof-invalid', 'it has not signed');
    this.#known.set(key.text, size);
    return found.line;
  }

  /**
   * Returns a proof file for an entry in the newest checkpoint that witnesses have signed. `extra` is added to it without a
   * signature. Errors: `invalid-argument` if the entry is not in it.
   */
  async prove(index: number, extra?: string): Promise<string> {
    const stored = await this.#store.get(CERTIFIED);
    const size = readHead(stored)?.size ?? 0;
    if (!stored || !(Number.isInteger(index) && index >= 0 && index < size)) {
      const why = `entry ${index} is not in the ${size} entries that witnesses have signed`;
      throw invalidArgument(why);
    }
    const read: ReadNode = (level, at) => this.#read(level, at);
    const hashes = await inclusionProof(index, size, read);
    const proof = { index, hashes, extra: extra === undefined ? undefined : utf8(extra) };
    return writeProofFile(proof, stored.value);
  }

  async #read(level: number, index: number): Promise<Bytes> {
    const node = await this.#store.get(nodeKey(`${level}/${index}`));
    if (node) return parseHashes([node.value])[0]!;
    throw new HoldfastError('corrupt', `a node of the log is missing: ${level}/${index}`);
  }
}

function readHead(stored: StoredRecord | undefined): Checkpoint | undefined {
  return stored && parseCheckpoint(stored.value);
}

function nodeKey(place: string): string {
  return `log/node/${place}`;
}
