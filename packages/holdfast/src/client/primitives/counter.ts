/** A shared counter. Each change is applied once, even if its response is lost. */
import type { StoredRecord } from '../../backend/contract.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkName, reservedKey } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import { type WaitOptions, withLimits } from '../limits.ts';
import { commit, type Transaction } from './transact.ts';

/** Serializes each client's changes to a counter, so that they don't conflict with each other. */
const TURNS = new WeakMap<ClientContext, Map<string, ConcurrencyLimit>>();

/** @beta */
export class Counter {
  readonly name: string;
  readonly #context: ClientContext;
  /** The key of the counter's record, relative to the namespace. */
  readonly #key: string;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.namespace);
    this.#context = context;
    this.#key = reservedKey('counter', name);
  }

  async get(options: WaitOptions = {}): Promise<bigint> {
    const { reader, namespace } = this.#context;
    return parseNumber(
      await withLimits(this.#context, options, (signal) =>
        reader.record(namespace + this.#key, signal),
      ),
    );
  }

  /** Adds `amount` and returns the new value. */
  async add(amount: bigint | number = 1n, options?: WaitOptions): Promise<bigint> {
    const added = toBigInt(amount);
    return await this.#change((value) => value + added, options);
  }

  async set(value: bigint | number, options?: WaitOptions): Promise<void> {
    const wanted = toBigInt(value);
    await this.#change(() => wanted, options);
  }

  #change(change: (value: bigint) => bigint, options: WaitOptions = {}): Promise<bigint> {
    const context = this.#context;
    const write = async (transaction: Transaction): Promise<bigint> => {
      const value = change(parseNumber(await transaction.get(this.#key)));
      transaction.put(this.#key, String(value));
      return value;
    };
    return withLimits(context, options, async (signal) => {
      const turns = TURNS.get(context) ?? new Map<string, ConcurrencyLimit>();
      const turn = turns.get(this.name) ?? new ConcurrencyLimit(1);
      TURNS.set(context, turns.set(this.name, turn));
      try {
        return (await turn.run(() => commit(context, write, signal), signal)).result;
      } finally {
        if (turn.isIdle) turns.delete(this.name);
      }
    });
  }
}

function toBigInt(value: bigint | number): bigint {
  if (typeof value === 'bigint') return value;
  if (Number.isSafeInteger(value)) return BigInt(value);
  throw invalidArgument(
    `A counter only accepts whole numbers, but got the ${typeof value} ${value}.`,
  );
}

function parseNumber(record: StoredRecord | undefined): bigint {
  const stored = record?.value ?? '0';
  if (/^-?[0-9]+$/.test(stored)) return BigInt(stored);
  throw new HoldfastError('corrupt', 'The value stored for this counter is not a number.');
}
