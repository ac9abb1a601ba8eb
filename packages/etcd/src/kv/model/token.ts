/** A kv's fencing tokens, and the types for signing them. */
import type { SignedToken, Token } from 'holdfast';
import type { Bytes } from 'holdfast/internal';

/** The token of a revision, given the header of an answer. */
export function tokenAt(
  { tokenOffset = 0 }: { readonly tokenOffset?: number | undefined },
  revision: number,
): Token {
  return revision + tokenOffset;
}

/** Asks the server to sign the token of a lock or an election. */
interface SignRequest {
  readonly key: Bytes;
  readonly lease: bigint;
  readonly token: Token;
}

/** A server that can sign tokens. */
export interface TokenSigner {
  /** Errors: `lock-lost` if the key is not held with this token; `lease-not-found`. */
  signToken(
    request: SignRequest,
    options?: { readonly signal?: AbortSignal | undefined },
  ): Promise<SignedToken>;
  /**
   * Switches signing to the next key, which is already published. With `discard` the old keys are withdrawn, and guards
   * reject their signed tokens as soon as they fetch the keys again.
   */
  rotate(options?: { readonly discard?: boolean | undefined }): Promise<{
    readonly keyId: string;
    readonly published: readonly string[];
  }>;
}
