/** A shared counter. Each change is applied once, even if its response is lost. */
import { type Bytes, text } from '../../base/bytes.ts';
import { deferred } from '../../base/deferred.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { KeyValue } from '../../kv/model/transaction.ts';
import { checkName, reservedKey } from '../../engine/etcd/keys.ts';
import { type ClientContext, readWithRetry, withWaitOptions } from '../context.ts';
import type { Interruption, WaitOptions } from '../limits.ts';
import { type Transaction, transactWithin } from './transact.ts';

export class Counter {
  readonly name: string;
  readonly #context: ClientContext;
  /** Relative to the namespace. */
  readonly #key: Bytes;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
    this.#key = reservedKey('', 'counter', name);
  }

  async get(options?: WaitOptions): Promise<bigint> {
    const { engine, namespace } = this.#context.authority;
    const key = reservedKey(namespace, 'counter', this.name);
    const { kvs } = await readWithRetry(this.#context, () => engine.range({ key }), options);
    return parseNumber(kvs[0]);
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
    return withWaitOptions(context, options, (interruption) =>
      serialize(context, this.name, interruption, () =>
        transactWithin(context, write, interruption),
      ),
    );
  }
}

function toBigInt(value: bigint | number): bigint {
  if (typeof value === 'bigint') return value;
  if (Number.isSafeInteger(value)) return BigInt(value);
  throw invalidArgument(`a counter counts in whole numbers, not in the ${typeof value} ${value}`);
}

function parseNumber(kv: KeyValue | undefined): bigint {
  if (!kv) return 0n;
  const stored = text(kv.value);
  if (/^-?[0-9]+$/.test(stored)) return BigInt(stored);
  throw new HoldfastError(
    'corrupt',
    'the key of this counter contains a value that is not a number',
  );
}

function throwAsRejected(error: unknown): never {
  throw withOutcome(error, 'rejected');
}

const QUEUES = new WeakMap<ClientContext, Map<string, Promise<unknown>>>();

/** Runs the changes of one client to one counter in sequence, so that they do not conflict with each other. */
async function serialize<T>(
  context: ClientContext,
  name: string,
  interruption: Interruption,
  work: () => Promise<T>,
): Promise<T> {
  const queues = QUEUES.get(context) ?? new Map<string, Promise<unknown>>();
  QUEUES.set(context, queues);
  const before = queues.get(name);
  const over = deferred<void>();
  // Without `then`, each promise would keep the results of all earlier calls in memory.
  const own = Promise.all([before, over.promise]).then(() => {});
  queues.set(name, own);
  try {
    if (before) await interruption.race(before).catch(throwAsRejected);
    return await work();
  } finally {
    over.resolve();
    // An earlier change may still run, if this one was interrupted.
    void own.then(() => queues.get(name) === own && queues.delete(name));
  }
}
