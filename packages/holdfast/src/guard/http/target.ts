/**
 * Reads the path of a request, for guards that decide by it.
 *
 * Services read unusual paths in different ways: one ends the path at `;`, another removes `;a` from a segment, decodes
 * twice, or takes `//x` for a host. So guards decide only about plain paths, which all services read alike.
 */
import { unescape as decode } from 'node:querystring';
import { invalidArgument } from '../../model/errors.ts';

/** Scheme and host of an absolute target. Services disagree on where the path begins if the host has other characters. */
const ORIGIN = /^https?:\/\/([\w.-]+|\[[\da-f:.]+\])(:\d+)?(?=\/)/i;
/** A raw path must be printable ASCII. Services disagree on the encoding of other unescaped characters. */
const SENT = /^\/[!-~]*$/;
/** An escaped letter or digit of ASCII. Express does not decode it when it compares a fixed segment, and others do. */
const NEEDLESS_ESCAPE = /%(3\d|[46][1-9a-f]|[57][\da])/i;
/**
 * Segments of harmless characters. `+` may mean a space, OData reads `/orders(42)` as `/orders/42`, and Python reads digits of all
 * scripts. Some services ignore dots and spaces at the ends of a segment.
 */
const PLAIN = /^(\/(?! )[\p{L}\p{M}0-9_.:@~ -]+(?<![ .]))*\/?$/u;

/**
 * Parses the address of a service. A path is refused, because it would be ignored: requests keep their own paths.
 * Errors: `invalid-argument`.
 */
export function serviceAddress(text: string): URL {
  if (!/^https?:\/\//i.test(text) || !URL.canParse(text)) {
    throw invalidArgument('expected an address such as http://HOST:PORT');
  }
  const url = new URL(text);
  if (url.pathname === '/' && url.search === '') return url;
  throw invalidArgument(`${text} has a path, but requests keep their own: give only ${url.origin}`);
}

/** Returns the target without scheme and host, as a service behind a proxy receives it. */
export function originForm(target: string): string {
  return target.replace(ORIGIN, '');
}

export function pathAsSent(target: string): string {
  return originForm(target).split('?', 1)[0]!;
}

/** Whether all services read a decoded path alike. Some replace characters such as `ﬁ` by their normal form. */
export function isPlain(path: string): boolean {
  return PLAIN.test(path) && path === path.normalize('NFKC');
}

/**
 * Returns the decoded path without a slash at its end. If it has encoded slashes, as in `/@scope%2Fname` of npm, a second
 * reading keeps them, because services disagree on whether they separate segments. Errors: `invalid-argument`.
 */
export function pathReadings(target: string): readonly string[] {
  const sent = pathAsSent(target);
  const path = decode(sent);
  if (SENT.test(sent) && !NEEDLESS_ESCAPE.test(sent) && isPlain(path)) {
    const slashesKept = decode(sent.replace(/%2f/gi, '%252F'));
    return [...new Set([path, slashesKept].map(withoutLastSlash))];
  }
  throw invalidArgument(
    `the path ${JSON.stringify(sent.slice(0, 200))} can be read in several ways: use only letters, digits and _ - . : @ ~ between its slashes, or spaces, no dot or space at an end, and no escapes for A-Z or 0-9`,
  );
}

export function withoutLastSlash(path: string): string {
  return path.length > 1 && path.endsWith('/') ? path.slice(0, -1) : path;
}
