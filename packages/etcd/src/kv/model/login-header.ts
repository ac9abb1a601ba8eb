/**
 * The metadata key that carries a client's previous login token, even an expired one, when it logs
 * in again. Presenting the token keeps the login from being throttled when other clients at the
 * same address are guessing passwords. We can't use `token` for this, because etcd before 3.5
 * rejects a login with an expired `token`.
 */
export const LAST_TOKEN_HEADER = 'holdfast-last-token';
