/**
 * Parses request paths for guards that route by path.
 *
 * Services interpret unusual paths differently. They might end the path at `;`, strip `;a` from a
 * segment, decode twice, or treat `//x` as a host. Guards therefore only route plain paths, which
 * every service interprets the same way.
 */
import { unescape as decode } from 'node:querystring';
import { invalidArgument } from '../../model/errors.ts';

/** Scheme and host of an absolute target. Services disagree on where the path begins if the host has other characters. */
const ORIGIN = /^https?:\/\/([\w.-]+|\[[\da-f:.]+\])(:\d+)?(?=\/)/i;
/** A raw path must be printable ASCII. Services disagree on the encoding of other unescaped characters. */
const SENT = /^\/[!-~]*$/;
/**
 * A percent-encoded ASCII letter or digit. Express doesn't decode these when it matches a fixed
 * segment, but other frameworks do.
 */
const NEEDLESS_ESCAPE = /%(3\d|[46][1-9a-f]|[57][\da])/i;
/**
 * Matches segments that contain only unambiguous characters. For example, `+` can mean a space,
 * OData treats `/orders(42)` as `/orders/42`, and Python parses digits from any script. Some
 * services also trim dots and spaces from a segment.
 */
const PLAIN = /^(\/(?! )[\p{L}\p{M}0-9_.:@~ -]+(?<![ .]))*\/?$/u;

/**
 * Parses a service's URL. Throws `invalid-argument` if it's invalid or has a path. Requests keep
 * their own paths, so that path would be ignored.
 */
export function serviceAddress(text: string): URL {
  if (!/^https?:\/\//i.test(text) || !URL.canParse(text)) {
    throw invalidArgument('Expected a URL such as http://HOST:PORT.');
  }
  const url = new URL(text);
  if (url.pathname === '/' && url.search === '') return url;
  throw invalidArgument(
    `${text} has a path or query, but requests keep their own paths. Use only ${url.origin}.`,
  );
}

/** Returns the target without scheme and host, as a service behind a proxy receives it. */
export function originForm(target: string): string {
  return target.replace(ORIGIN, '');
}

export function pathAsSent(target: string): string {
  return originForm(target).split('?', 1)[0]!;
}

/**
 * Whether every service interprets this decoded path the same way. Some normalize characters such
 * as `ﬁ`.
 */
export function isPlain(path: string): boolean {
  return PLAIN.test(path) && path === path.normalize('NFKC');
}

/**
 * Returns the decoded path without a trailing slash. If it has encoded slashes, like npm's
 * `/@scope%2Fname`, a second entry keeps them encoded, because services disagree on whether they
 * separate segments. Throws `invalid-argument` if the path isn't plain.
 */
export function pathReadings(target: string): readonly string[] {
  const sent = pathAsSent(target);
  const path = decode(sent);
  if (SENT.test(sent) && !NEEDLESS_ESCAPE.test(sent) && isPlain(path)) {
    const slashesKept = decode(sent.replace(/%2f/gi, '%252F'));
    return [...new Set([path, slashesKept].map(withoutLastSlash))];
  }
  throw invalidArgument(
    `The path ${JSON.stringify(sent.slice(0, 200))} is ambiguous. Use only letters, digits, spaces, and _ - . : @ ~ in each segment. Don't start a segment with a space, end it with a dot or space, or percent-encode ASCII letters or digits.`,
  );
}

export function withoutLastSlash(path: string): string {
  return path.length > 1 && path.endsWith('/') ? path.slice(0, -1) : path;
}
