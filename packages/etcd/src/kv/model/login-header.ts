/**
 * The metadata key under which a client sends its last login token, even if expired, when it logs in again. With that
 * token, password guesses of other clients at the same address do not delay the login. The key is not `token`, because
 * etcd before version 3.5 refuses a login with an expired `token`.
 */
export const LAST_TOKEN_HEADER = 'holdfast-last-token';
