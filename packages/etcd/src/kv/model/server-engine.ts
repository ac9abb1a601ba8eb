/**
 * Keeps Holdfast servers from being each other's engine. Servers in front of etcd may list each other, or themselves,
 * as endpoints by mistake. Without etcd, a request would then circulate between them for ever.
 */
import { HoldfastError } from 'holdfast';

/** The metadata key that an engine sends if a Holdfast server uses it. Such servers refuse these requests. */
export const SERVER_HEADER = 'holdfast-server';

export const NOT_AN_ENGINE =
  'a Holdfast server cannot be the engine of another one, or of itself; give --engine only the addresses of etcd';

/**
 * Rethrows an error from reading the record of users and roles. `invalid-argument` gets an explanation: only a Holdfast
 * server refuses that request.
 */
export function explainServerAsEngine(error: unknown): never {
  if (!HoldfastError.is(error, 'invalid-argument')) throw error;
  throw new HoldfastError('invalid-argument', NOT_AN_ENGINE, { cause: error });
}
