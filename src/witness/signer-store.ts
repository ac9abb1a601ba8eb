/**
 * The durable state and the key of a signer (a witness or a log). A signer that forgets what it has signed may
 * contradict itself. So the key is kept in the same store, and backups leave it out. A copied or restored store has a
 * later era and refuses to sign.
 */
import { type Bytes, text, utf8 } from '../base/bytes.ts';
import { type Ed25519Pair, generateEd25519 } from '../base/node/ed25519.ts';
import type { Kv } from '../kv/contract.ts';
import { SIGNER_KEY } from '../kv/model/own-keys.ts';
import { prefixRange } from '../kv/model/range.ts';
import type {
  Compare,
  KeyValue,
  Operation,
  OperationResult,
  RangeOperationResult,
} from '../kv/model/transaction.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { type KeyType, type SignerKey, signerKey } from './note.ts';

const FIRST_ERA = 0;
const ATTEMPTS_MAX = 32;

export interface Change {
  /** What the change relies on. */
  readonly compare: readonly Compare[];
  readonly changes: readonly Operation[];
}

export class SignerStore {
  readonly key: SignerKey;
  readonly #engine: Kv;

  private constructor(engine: Kv, key: SignerKey) {
    this.#engine = engine;
    this.key = key;
  }

  /**
   * Opens the store. If it is empty, creates a key, which requires `name`. Errors: `unsupported` if the store
   * was copied or restored; `invalid-argument` if it has another name.
   */
  static async open(engine: Kv, type: KeyType, name?: string): Promise<SignerStore> {
    const all: Operation = { type: 'range', ...prefixRange(utf8('')), countOnly: true };
    const own: Operation = { type: 'range', key: SIGNER_KEY };
    const { results, header } = await engine.txn({ success: [own, all] });
    ensureFirstEra(header.era);
    const stored = rangeResult(results[0]!).kvs[0];
    if (stored) {
      const known = JSON.parse(text(stored.value)) as { name: string; pair: Ed25519Pair };
      if (name === undefined || name === known.name) {
        return new SignerStore(engine, signerKey(known.name, type, known.pair));
      }
      throw invalidArgument(
        `the name in this store is ${known.name}: use an empty directory for another`,
      );
    }
    if (rangeResult(results[1]!).count > 0) throw retired();
    if (name === undefined)
      throw invalidArgument('a new key needs a name, such as witness.example/one');
    const pair = generateEd25519();
    // Refuses an unsuitable name before it is stored.
    signerKey(name, type, pair);
    const created = put(SIGNER_KEY, JSON.stringify({ name, pair }));
    await engine.txn({ compare: [unchanged(SIGNER_KEY, undefined)], success: [created] });
    return await SignerStore.open(engine, type, name);
  }

  async read(...operations: readonly Operation[]): Promise<readonly RangeOperationResult[]> {
    const { results, header } = await this.#engine.txn({ success: operations });
    ensureFirstEra(header.era);
    return results.map(rangeResult);
  }

  async get(key: Bytes): Promise<KeyValue | undefined> {
    const [result] = await this.read({ type: 'range', key });
    return result!.kvs[0];
  }

  /**
   * Applies the change that `plan` returns, if any. Calls `plan` again if a concurrent request has changed the data.
   */
  async change(plan: () => Promise<Change | undefined>): Promise<void> {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const planned = await plan();
      if (!planned) return;
      const { compare, changes: success } = planned;
      const { succeeded, header } = await this.#engine.txn({ compare, success });
      ensureFirstEra(header.era);
      if (succeeded) return;
    }
    throw new HoldfastError('conflict', 'too many requests for this at once: try again');
  }
}

function ensureFirstEra(era: number): void {
  if (era !== FIRST_ERA) throw retired();
}

function retired(): HoldfastError {
  const text =
    'this store of a signing key was copied or restored, so it may have forgotten what it has signed: start anew in an empty directory, and put the new key in the place of the old one';
  return new HoldfastError('unsupported', text);
}

export function put(key: Bytes, value: string | Bytes): Operation {
  return { type: 'put', key, value: typeof value === 'string' ? utf8(value) : value };
}

export function remove(key: Bytes): Operation {
  return { type: 'delete', key };
}

/** `kv` is what was read, or `undefined` if there was nothing. */
export function unchanged(key: Bytes, kv: KeyValue | undefined): Compare {
  return { key, target: 'mod', result: '=', value: kv?.modRevision ?? 0 };
}

function rangeResult(result: OperationResult): RangeOperationResult {
  if (result.type === 'range') return result;
  throw new Error('expected the result of a range');
}
