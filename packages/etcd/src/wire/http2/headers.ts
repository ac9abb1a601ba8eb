/**
 * Validates header lists according to RFC 9113, section 8. Handlers only receive lists that pass
 * these checks.
 *
 * Names and values are strings with one character per byte. Lists are frozen because calls with
 * identical headers share them.
 */

export type Header = readonly [name: string, value: string];
export type HeaderList = readonly Header[];

/** The result of checking a header list. `problem`: why it is malformed. */
export interface HeaderCheck {
  readonly problem: string | undefined;
  /** -1 without a content-length. */
  readonly contentLength: number;
  /** 0 for requests and trailers. */
  readonly status: number;
}

const NAME = /^:?[!-9;-@[-~]+$/;
const BAD_IN_VALUE = /[\0\r\n]/;
const SPACE = 0x20;
const TAB = 0x09;

/** Why a single field is invalid (section 8.2.1), or undefined. */
export function fieldProblem(name: string, value: string): string | undefined {
  if (!NAME.test(name)) return 'a header name has a forbidden character';
  if (value.length === 0) return undefined;
  if (BAD_IN_VALUE.test(value)) return 'a header value has a forbidden character';
  const first = value.charCodeAt(0);
  const last = value.charCodeAt(value.length - 1);
  if (first === SPACE || first === TAB || last === SPACE || last === TAB) {
    return 'a header value begins or ends with white space';
  }
  return undefined;
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: everything that fits into a byte
const BEYOND_BYTES = /[^\x00-\xff]/;

/** Why a list must not be sent, or undefined. */
export function outgoingProblem(list: HeaderList): string | undefined {
  for (let i = 0; i < list.length; i++) {
    const [name, value] = list[i]!;
    const problem = fieldProblem(name, value);
    if (problem) return `${problem} (${name})`;
    if (BEYOND_BYTES.test(value)) return `a header value has characters beyond U+00FF (${name})`;
    if (isConnectionField(name, value)) return `HTTP/2 does not allow the header ${name}`;
  }
  return undefined;
}

/** Connection-specific headers, which HTTP/2 forbids (section 8.2.2). */
function isConnectionField(name: string, value: string): boolean {
  switch (name.length) {
    case 2:
      return name === 'te' && value !== 'trailers';
    case 7:
      return name === 'upgrade';
    case 10:
      return name === 'connection' || name === 'keep-alive';
    case 16:
      return name === 'proxy-connection';
    case 17:
      return name === 'transfer-encoding';
    default:
      return false;
  }
}

const DIGITS = /^[0-9]{1,15}$/;

/** Accepts repeated content-lengths if they are equal. Returns undefined for a malformed one. */
function parseLength(value: string, known: number): number | undefined {
  if (!DIGITS.test(value)) return undefined;
  const length = Number(value);
  return known === -1 || known === length ? length : undefined;
}

export function malformed(problem: string): HeaderCheck {
  return { problem, contentLength: -1, status: 0 };
}

interface Fields {
  /** The pseudo-headers without their colon. */
  readonly pseudo: Readonly<Record<string, string | undefined>>;
  readonly host: string | undefined;
  readonly contentLength: number;
}

/**
 * Returns the fields of a list, or the problem if it is malformed. `allowed` has the names of the
 * valid pseudo-headers.
 */
function readFields(list: HeaderList, allowed: readonly string[]): Fields | string {
  const pseudo: Record<string, string> = {};
  let host: string | undefined;
  let contentLength = -1;
  let regular = false;
  for (let i = 0; i < list.length; i++) {
    const [name, value] = list[i]!;
    if (name.charCodeAt(0) === 0x3a) {
      if (regular) return 'a pseudo-header behind a regular one';
      const key = name.slice(1);
      if (!allowed.includes(key) || pseudo[key] !== undefined) {
        return `a second or unknown pseudo-header ${name}`;
      }
      pseudo[key] = value;
      continue;
    }
    regular = true;
    if (isConnectionField(name, value)) return `a connection header ${name}`;
    if (name === 'host') host = value;
    if (name === 'content-length') {
      const length = parseLength(value, contentLength);
      if (length === undefined) return 'a wrong content-length';
      contentLength = length;
    }
  }
  return { pseudo, host, contentLength };
}

const REQUEST_FIELDS = ['method', 'scheme', 'path', 'authority'];
const RESPONSE_FIELDS = ['status'];

/** Checks the headers of a request (section 8.3.1). */
export function checkRequest(list: HeaderList): HeaderCheck {
  const fields = readFields(list, REQUEST_FIELDS);
  if (typeof fields === 'string') return malformed(fields);
  const { pseudo, host, contentLength } = fields;
  const problem = requestProblem(pseudo);
  if (problem) return malformed(problem);
  if (host !== undefined && pseudo.authority !== undefined && host !== pseudo.authority) {
    return malformed('host and :authority differ');
  }
  return { problem: undefined, contentLength, status: 0 };
}

function requestProblem({ method, scheme, path, authority }: Fields['pseudo']): string | undefined {
  if (!method) return 'no :method';
  if (method === 'CONNECT') {
    if (scheme !== undefined || path !== undefined) return 'CONNECT with :scheme or :path';
    return authority ? undefined : 'CONNECT without :authority';
  }
  if (!scheme) return 'no :scheme';
  if (!path) return 'no :path';
  if ((scheme === 'http' || scheme === 'https') && path.charCodeAt(0) !== 0x2f) {
    return method === 'OPTIONS' && path === '*' ? undefined : 'a :path without a slash';
  }
  return undefined;
}

const STATUS = /^[1-9][0-9][0-9]$/;

/** Checks the headers of an interim or final response (section 8.3.2). */
export function checkResponse(list: HeaderList): HeaderCheck {
  const fields = readFields(list, RESPONSE_FIELDS);
  if (typeof fields === 'string') return malformed(fields);
  const { pseudo, contentLength } = fields;
  if (pseudo.status === undefined) return malformed('no :status');
  if (!STATUS.test(pseudo.status)) return malformed('a :status that is not a three-digit number');
  const status = Number(pseudo.status);
  if (status === 101) return malformed('HTTP/2 does not allow status 101');
  // A 204 or 304 response has no content, even if it has a content-length.
  const isBodiless = status === 204 || status === 304;
  return { problem: undefined, contentLength: isBodiless ? -1 : contentLength, status };
}

/** Checks trailers, which must not have pseudo-headers (section 8.1). */
export function checkTrailers(list: HeaderList): HeaderCheck {
  const fields = readFields(list, []);
  return typeof fields === 'string' ? malformed(fields) : NO_PROBLEM;
}

const NO_PROBLEM: HeaderCheck = { problem: undefined, contentLength: -1, status: 0 };

/** The first value of a header. `name` must be lower case. */
export function headerValue(list: HeaderList, name: string): string | undefined {
  for (let i = 0; i < list.length; i++) if (list[i]![0] === name) return list[i]![1];
  return undefined;
}

/** The size of a list as defined for SETTINGS_MAX_HEADER_LIST_SIZE (section 6.5.2). */
export function listSize(list: HeaderList): number {
  let size = 0;
  for (let i = 0; i < list.length; i++) size += list[i]![0].length + list[i]![1].length + 32;
  return size;
}
