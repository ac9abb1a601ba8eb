/**
 * Stores a witness's key and durable state. A witness that loses track of what it signed could
 * contradict itself, so the key lives in the same store as that state and is excluded from backups.
 * A copied or restored store has a different epoch, and won't sign.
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
  /** The store's epoch when the key was created. The key can't be used in any other epoch. */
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
   * Opens the store, and creates a key called `name` if it's empty. Throws `unsupported` if the
   * store was copied or restored, and `invalid-argument` if `name` is needed but missing, or
   * doesn't match the stored key.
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
          `This store belongs to ${known.name}. To use a different name, start with an empty directory.`,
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

  /**
   * Calls `plan`, applies the write that it returns, and returns that write. If a concurrent
   * request changed the data first, it calls `plan` again.
   */
  async change<P extends Plan>(plan: () => Promise<P | undefined>): Promise<P | undefined> {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const planned = await plan();
      if (!planned || (await applyPlan(this.#locks, planned, this.#epoch))) return planned;
    }
    throw new HoldfastError(
      'conflict',
      'Too many concurrent requests are changing the same record. Try again.',
    );
  }

  /** Closes the store, but leaves its backend open. */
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
    throw invalidArgument('A new key needs a name, such as witness.example/one.');
  const stored: StoredKey = { name, pair: generateEd25519(), epoch };
  // This throws if the name is invalid, so we never store a key that we can't load.
  signerKey(name, type, stored.pair);
  const changes = [put(SIGNER_KEY, JSON.stringify(stored))];
  await applyPlan(locks, { expect: [unchanged(SIGNER_KEY, undefined)], changes }, epoch);
}

export function readRecords(locks: LockClient, query: Query): Promise<Page<StoredRecord>> {
  const { context } = locks;
  return withLimits(context, LIMIT, (signal) => context.reader.records(query, signal));
}

/** Applies a conditional write. Returns false if one of its conditions no longer holds. */
export async function applyPlan(locks: LockClient, plan: Plan, epoch: string): Promise<boolean> {
  const { context } = locks;
  const { type } = await withLimits(context, LIMIT, (signal) =>
    write(context, { ...plan, epoch }, signal),
  );
  return type === 'written';
}

function retired(): HoldfastError {
  const text =
    "This witness's store was copied or restored, so its record of what it signed may be incomplete. Create a new witness in an empty directory, and replace the old key in the policy.";
  return new HoldfastError('unsupported', text);
}

export function put(key: string, value: string): Change {
  return { key, value };
}

export function remove(key: string): Change {
  return { key, value: null };
}

/**
 * Returns a condition that `key` hasn't changed since you read `record`. Pass `undefined` if the
 * key didn't exist.
 */
export function unchanged(key: string, record: StoredRecord | undefined): Plan['expect'][number] {
  return { key, version: record?.version ?? 0 };
}
