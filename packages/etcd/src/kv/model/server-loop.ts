/**
 * Keeps Holdfast servers from being each other's store. Servers in front of etcd may list each other, or themselves,
 * as endpoints by mistake. Without etcd, a request would then circulate between them for ever.
 */
import { HoldfastError } from 'holdfast';

/** The metadata key that a client of etcd sends if a Holdfast server uses it. Such servers refuse these requests. */
export const SERVER_HEADER = 'holdfast-server';

export const NOT_A_STORE =
  'a Holdfast server cannot be the store of another one, or of itself; give --store only the addresses of etcd';

/**
 * Rethrows an error from reading the record of users and roles. `invalid-argument` gets an explanation: only a Holdfast
 * server refuses that request.
 */
export function explainServerAsStore(error: unknown): never {
  if (!HoldfastError.is(error, 'invalid-argument')) throw error;
  throw new HoldfastError('invalid-argument', NOT_A_STORE, { cause: error });
}
