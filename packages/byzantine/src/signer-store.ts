/**
 * The durable state and the key of a witness. A witness that forgets what it has signed may
 * contradict itself. So the key is kept in the same store, and backups leave it out. A copied or restored store has
 * another epoch, and refuses to sign.
 */

import { type Backend, connect, HoldfastError, type LockClient, type StoredRecord } from 'holdfast';
import {
  type Change,
  invalidArgument,
  type Page,
  type Query,
  type WriteOperation,
} from 'holdfast/backend';
import {
  type Ed25519Pair,
  generateEd25519,
  SIGNER_KEY,
  withLimits,
  write,
} from 'holdfast/internal';
import { type KeyType, type SignerKey, signerKey } from './note.ts';

const ATTEMPTS_MAX = 32;
const LIMIT = { waitTimeout: '30s' } as const;

export type Plan = Pick<WriteOperation, 'expect' | 'changes'>;

interface StoredKey {
  readonly name: string;
  readonly pair: Ed25519Pair;
  /** The only epoch in which the key signs. */
  readonly epoch: string;
}

export class SignerStore {
  readonly key: SignerKey;
  readonly #locks: LockClient;
  readonly #epoch: string;

  private constructor(locks: LockClient, key: SignerKey, epoch: string) {
    this.#locks = locks;
    this.key = key;
    this.#epoch = epoch;
  }

  /**
   * Opens the store. If it is empty, creates a key, which requires `name`. Errors: `unsupported` if the store
   * was copied or restored; `invalid-argument` if it has another name.
   */
  static async open(backend: Backend, type: KeyType, name?: string): Promise<SignerStore> {
    const locks = await connect(backend, { log: () => {} });
    try {
      await createKeyIfEmpty(locks, type, name);
      const { items, epoch } = await readRecords(locks, { exactly: [SIGNER_KEY] });
      const known = items[0] && (JSON.parse(items[0].value) as StoredKey);
      if (known?.epoch !== epoch) throw retired();
      if (name !== undefined && name !== known.name) {
        throw invalidArgument(
          `the name in this store is ${known.name}: use an empty directory for another`,
        );
      }
      return new SignerStore(locks, signerKey(known.name, type, known.pair), epoch);
    } catch (error) {
      await locks.close();
      throw error;
    }
  }

  async read(query: Query): Promise<Page<StoredRecord>> {
    const page = await readRecords(this.#locks, query);
    if (page.epoch !== this.#epoch) throw retired();
    return page;
  }

  async get(key: string): Promise<StoredRecord | undefined> {
    return (await this.read({ exactly: [key] })).items[0];
  }

  /** Applies and returns the result of `plan`. Calls it again if a concurrent request has changed the data. */
  async change<P extends Plan>(plan: () => Promise<P | undefined>): Promise<P | undefined> {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const planned = await plan();
      if (!planned || (await applyPlan(this.#locks, planned, this.#epoch))) return planned;
    }
    throw new HoldfastError('conflict', 'too many requests for this at once: try again');
  }

  /** Leaves the backend open. */
  close(): Promise<void> {
    return this.#locks.close();
  }
}

async function createKeyIfEmpty(
  locks: LockClient,
  type: KeyType,
  name: string | undefined,
): Promise<void> {
  const { items, epoch } = await readRecords(locks, { prefix: '', limit: 1 });
  if (items.length > 0) return;
  if (name === undefined)
    throw invalidArgument('a new key needs a name, such as witness.example/one');
  const stored: StoredKey = { name, pair: generateEd25519(), epoch };
  // Refuses an unsuitable name before it is stored.
  signerKey(name, type, stored.pair);
  const changes = [put(SIGNER_KEY, JSON.stringify(stored))];
  await applyPlan(locks, { expect: [unchanged(SIGNER_KEY, undefined)], changes }, epoch);
}

export function readRecords(locks: LockClient, query: Query): Promise<Page<StoredRecord>> {
  const { context } = locks;
  return withLimits(context, LIMIT, (signal) => context.reader.records(query, signal));
}

/** Returns false after a conflict. */
export async function applyPlan(locks: LockClient, plan: Plan, epoch: string): Promise<boolean> {
  const { context } = locks;
  const { type } = await withLimits(context, LIMIT, (signal) =>
    write(context, { ...plan, epoch }, signal),
  );
  return type === 'written';
}

function retired(): HoldfastError {
  const text =
    'this store of a signing key was copied or restored, so it may have forgotten what it has signed: start anew in an empty directory, and put the new key in the place of the old one';
  return new HoldfastError('unsupported', text);
}

export function put(key: string, value: string): Change {
  return { key, value };
}

export function remove(key: string): Change {
  return { key, value: null };
}

/** `record` is what was read, or `undefined` if there was nothing. */
export function unchanged(key: string, record: StoredRecord | undefined): Plan['expect'][number] {
  return { key, version: record?.version ?? 0 };
}
