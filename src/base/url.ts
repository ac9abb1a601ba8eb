/** Helpers for URLs. */

/** For messages. Also drops the query, which may contain a password. Works on text that is not a valid URL. */
export function withoutCredentials(url: string): string {
  return url.replace(/^[^/]*@|(\/\/).*@/, '$1').replace(/\?.*/, '');
}
