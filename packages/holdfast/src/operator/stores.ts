/**
 * The stores that the console, the CLI, and the metrics read: a lock backend, a guarded database,
 * or both.
 */
import { abortable } from '../base/abort.ts';
import { abortAfter, type Clock } from '../base/clock.ts';
import type { LockClient } from '../client/client.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import type { DatabaseWaitOptions } from '../model/jobs.ts';

/** The methods return `undefined` if a store doesn't exist. They never create one. */
export interface Stores {
  readonly clock: Clock;
  readonly namespace: string;
  /** A human-readable name for the backend, without credentials. */
  readonly backendName: string | undefined;
  findClient(): Promise<LockClient | undefined>;
  findDatabase(): Promise<JobOperations | undefined>;
}

const storesOfClients = new WeakMap<object, Stores>();

/**
 * Always returns the same object for a given source. Throws `invalid-argument` if the source isn't
 * a lock client or a database guard.
 */
export function findStores(source: LockClient | JobOperations): Stores {
  // A database guard supplies its own, because only it knows whether its lock backend is installed.
  const known: Stores | undefined = Object(source).stores ?? storesOfClients.get(source);
  if (known) return known;
  const locks = source as LockClient;
  if (!locks?.context)
    throw invalidArgument(
      'Expected the result of `await connect(…)` or `await createHoldfast(…)`.',
    );
  const stores: Stores = {
    clock: locks.context.clock,
    namespace: locks.context.namespace,
    backendName: locks.backend.properties.name,
    findClient: async () => locks,
    findDatabase: async () => undefined,
  };
  storesOfClients.set(locks, stores);
  return stores;
}

/**
 * Applies one timeout to a multi-step read, including the time to connect. Throws `unavailable` if
 * it expires.
 */
export async function readWithin<T>(
  { clock }: Stores,
  waitMs: number,
  read: (limits: DatabaseWaitOptions) => Promise<T>,
): Promise<T> {
  const silent = new HoldfastError('unavailable', `No response within ${waitMs} ms.`);
  const { signal, unlink } = abortAfter(clock, waitMs, silent);
  try {
    // Let the store time out first, because its error explains why.
    return await abortable(read({ waitTimeout: Math.ceil(0.9 * waitMs), signal }), signal);
  } finally {
    unlink();
  }
}
