/**
 * Prevents a Holdfast server from using another Holdfast server as its store. Gateways to etcd
 * might list each other, or themselves, as endpoints by mistake. If etcd then went down, a request
 * would loop between them forever.
 */
import { HoldfastError } from 'holdfast';

/**
 * The metadata key that a Holdfast server sends with requests to its store. Holdfast servers reject
 * any request that carries it.
 */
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
