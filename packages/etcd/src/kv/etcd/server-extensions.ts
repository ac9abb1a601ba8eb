/** The client side of Holdfast's extensions to the etcd protocol: backend IDs and signed tokens. */
import { HoldfastError } from 'holdfast';
import { ExtensionsService } from '../../wire/messages/methods.ts';
import { attachedStatus, FAILED_PRECONDITION } from '../../wire/messages/status.ts';
import type { TokenSigner } from '../model/token.ts';
import type { Channel } from './channel.ts';

/** Returns `undefined` if the server is an earlier version. */
export async function readBackendId(channel: Channel): Promise<string | undefined> {
  try {
    return (await channel.unary(ExtensionsService.Identify, {}, { effect: 'read' })).name;
  } catch (error) {
    if (HoldfastError.is(error, 'unsupported')) return undefined;
    throw error;
  }
}

export function createTokenSigner(channel: Channel): TokenSigner {
  return {
    // Signing doesn't change anything, so the request is safe to retry.
    async signToken(request, { signal } = {}) {
      const signedToken = await channel
        .unary(ExtensionsService.SignToken, request, { effect: 'read', signal })
        .catch(toGrantLost);
      const { signed, token, tenant, resource, holder, validMs } = signedToken;
      return { signed, token, tenant, resource, holder, validMs };
    },
    async rotate({ discard = false } = {}) {
      const effect = { effect: 'write' as const };
      const { keyId, published } = await channel.unary(
        ExtensionsService.RotateSigningKeys,
        { discard },
        effect,
      );
      return { keyId, published };
    },
  };
}

/** `FAILED_PRECONDITION` from this method means that the grant is not held. */
function toGrantLost(error: unknown): never {
  if (attachedStatus(error)?.code !== FAILED_PRECONDITION) throw error;
  const { message } = HoldfastError.from(error);
  throw new HoldfastError('lock-lost', message, { cause: error });
}

/** Whether this is a Holdfast server. It has a service that etcd does not have. */
export async function isHoldfastServer(channel: Channel): Promise<boolean> {
  try {
    await channel.unary(ExtensionsService.RaiseEpoch, { epochNumber: 0 }, { effect: 'read' });
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'unsupported')) return false;
    throw error;
  }
}
