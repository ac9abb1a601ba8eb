/**
 * The Redis key and channel names that the backend uses, and the ACL rules needed to access them.
 */

export interface Names {
  /** The backend's two keys, a hash and a sorted set. A hash tag keeps them in one cluster slot. */
  readonly keys: readonly [string, string];
  /** The prefix for each process's notification channel. */
  readonly channelPrefix: string;
  /** Rules for `ACL SETUSER`. */
  readonly rights: string;
}

const COMMAND_RIGHTS = '+@read +@write +@scripting +@pubsub +@connection +info +time';

/** `keyPrefix` comes from the user's Redis client. */
export function createNames(prefix: string, keyPrefix = ''): Names {
  const pattern = keyPrefix.replace(/[*?[\]\\]/g, '\\$&');
  return {
    keys: [`${keyPrefix}{${prefix}}:data`, `${keyPrefix}{${prefix}}:index`],
    channelPrefix: `${keyPrefix}${prefix}:`,
    rights: `~${pattern}{${prefix}}:* &${pattern}${prefix}:* ${COMMAND_RIGHTS}`,
  };
}
