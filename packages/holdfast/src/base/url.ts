/** Helpers for URLs. */

/** For messages. Also drops the query, which may contain a password. Works on text that is not a valid URL. */
export function withoutCredentials(url: string): string {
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
