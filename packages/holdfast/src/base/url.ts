/** Helpers for URLs. */

/** For messages. Also drops the query, which may contain a password. Works on text that is not a valid URL. */
export function withoutCredentials(url: string): string {
  // A "?" before an "@" is either in the login's password, or starts a query with the "@" in its password. We can't tell which.
  if (/^[^?]*\?.*@/s.test(url)) return `${/^[\w+.-]+:\/\//.exec(url) ?? ''}…`;
  return url.replace(/^[^/]*@|(\/\/).*@/, '$1').replace(/\?.*/, '');
}

/** `decodeURIComponent`, except that malformed text is returned unchanged. */
export function decodeComponent(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
