/** Helpers for URLs. */

/**
 * Strips credentials from a URL so it's safe to show in messages. It also drops the query, which
 * may contain a password, and it works on invalid URLs too.
 */
export function withoutCredentials(url: string): string {
  // If a "?" comes before an "@", the password could be in either the login or the query. We can't
  // tell which, so hide everything after the scheme.
  if (/^[^?]*\?.*@/s.test(url)) return `${/^[\w+.-]+:\/\//.exec(url) ?? ''}…`;
  return url.replace(/^[^/]*@|(\/\/).*@/, '$1').replace(/\?.*/, '');
}

/** Like `decodeURIComponent`, but returns malformed input unchanged. */
export function decodeComponent(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
