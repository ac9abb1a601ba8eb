/** The names that the backend uses in Redis, and the rights that a user needs for them. */

export interface Names {
  /** The hash and the sorted set. Their hash tag puts them into one slot of a cluster. */
  readonly keys: readonly [string, string];
  /** The channel of each process begins with this. */
  readonly channelPrefix: string;
  /** Rules for `ACL SETUSER`. */
  readonly rights: string;
}

const COMMAND_RIGHTS = '+@read +@write +@scripting +@pubsub +@connection +info +time';

/** `keyPrefix` is that of the user's client. */
export function createNames(prefix: string, keyPrefix = ''): Names {
  const pattern = keyPrefix.replace(/[*?[\]\\]/g, '\\$&');
  return {
    keys: [`${keyPrefix}{${prefix}}:data`, `${keyPrefix}{${prefix}}:index`],
    channelPrefix: `${keyPrefix}${prefix}:`,
    rights: `~${pattern}{${prefix}}:* &${pattern}${prefix}:* ${COMMAND_RIGHTS}`,
  };
}
