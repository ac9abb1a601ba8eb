/**
 * Maps a request's method and path to a resource. The proxy needs this because it doesn't know the
 * service's own routing.
 *
 * If a request doesn't match a route and its method could change something, it's either guarded or
 * rejected. That way, a missing route doesn't leave anything unprotected.
 */
import { type IncomingMessage, METHODS } from 'node:http';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { SAFE_METHODS } from './headers.ts';
import { pathAsSent, pathReadings } from './target.ts';

/** @beta */
export interface HttpRoute {
  /**
   * The HTTP methods to match. `GET` includes `HEAD`, because servers use the same handler for
   * both.
   * @default all methods
   */
  readonly methods?: readonly string[] | undefined;
  /**
   * Matched against the decoded path without the query string, first without a trailing slash and
   * then with it. When routing depends on this pattern, the proxy rejects paths that services could
   * interpret in more than one way.
   * @default all paths
   */
  readonly path?: RegExp | undefined;
  /**
   * The resource's name, or a function that derives it from the match. Use `false` for requests
   * that don't need a grant. In that case, the pattern must also match the raw, undecoded path.
   */
  readonly resource: string | ((match: RegExpExecArray) => string) | false;
  readonly rule?: TokenRule | undefined;
}

const ROUTE: OptionNames<HttpRoute> = { methods: true, path: true, resource: true, rule: true };

/** The resource and token rule that apply to a request. */
export interface Target {
  readonly resource: string;
  readonly rule: TokenRule;
}

const ALL_PATHS = /^/;
const SAFE: HttpRoute = { methods: SAFE_METHODS, resource: false };

export class RouteTable {
  /** Two copies of the routes: as given, and case-insensitive, because Express ignores case by default. */
  readonly #tables: readonly (readonly HttpRoute[])[];

  /**
   * The first matching route wins. `resource` guards unsafe requests that don't match a route.
   * Without it, they're rejected if any route guards by path, because the service might expose the
   * same resource under another path.
   */
  constructor(routes: readonly HttpRoute[], resource?: string) {
    const own = routes.map(checkRoute);
    const hasPaths = own.some((route) => route.path && route.resource !== false);
    const rest = checkRoute({ resource: resource ?? (hasPaths ? rejectPath : 'http') });
    const checked = [...own, SAFE, rest];
    this.#tables = (['', 'i'] as const).map((flag) => checked.map((one) => withFlag(one, flag)));
  }

  /**
   * Returns the request's target, or `undefined` if it doesn't need a grant.
   *
   * Throws `invalid-argument` if the result depends on case sensitivity, or on whether an encoded
   * slash separates segments. Also throws if the `Destination` header maps to a different resource,
   * because that header names what `MOVE` and `COPY` overwrite in WebDAV and CouchDB.
   */
  find({ method = 'GET', url = '/', headers }: IncomingMessage): Target | undefined {
    const target = this.#find(url, (route) => isFor(route, method));
    const { destination } = headers;
    if (destination === undefined) return target;
    const overwritten = this.#find(String(destination), (route) => isFor(route, 'PUT'));
    if (overwritten?.resource === target?.resource) return target;
    throw invalidArgument(
      `The request's path maps to ${nameOf(target)}, but its Destination header maps to ${nameOf(overwritten)}. Write to the destination with PUT instead, using a grant for that resource.`,
    );
  }

  /**
   * Returns the resource from the first route that guards this path for any method. Can throw
   * `invalid-argument`.
   */
  resourceAt(url: string): string {
    return this.#find(url, ({ resource }) => resource !== false)!.resource;
  }

  #find(url: string, applies: (route: HttpRoute) => boolean): Target | undefined {
    const tables = this.#tables.map((routes) => routes.filter(applies));
    // If the first route matches every path, it doesn't matter how the path is spelled.
    const paths = tables.some(([first]) => first?.path) ? pathReadings(url) : [''];
    const sent = pathAsSent(url);
    const [target, ...others] = tables.flatMap((routes) =>
      paths.flatMap((path) => targetsOf(routes, path, sent)),
    );
    // A service that doesn't split on an encoded slash decodes it as part of the name.
    const nameIn = (one?: Target): string | undefined =>
      one && String(one.resource).replaceAll('%2F', '/');
    const isSame = (one?: Target): boolean =>
      nameIn(one) === nameIn(target) && one?.rule === target?.rule;
    if (others.every(isSame)) return target;
    throw invalidArgument(
      `The path ${JSON.stringify(paths[0])} is ambiguous and could refer to different resources. Send it with the same capitalization as its route, and without encoded slashes or a trailing slash.`,
    );
  }
}

function rejectPath({ input }: RegExpExecArray): never {
  const text = `No route matches this method and the path ${JSON.stringify(input)}. Add a route, or set the \`resource\` option to cover all other paths.`;
  throw invalidArgument(text);
}

function nameOf(target: Target | undefined): string {
  return target ? JSON.stringify(target.resource) : 'no resource';
}

function isFor({ methods }: HttpRoute, method: string): boolean {
  if (!methods || methods.includes(method)) return true;
  return method === 'HEAD' && methods.includes('GET');
}

/** Returns two targets if the path matches one route with its trailing slash, and another route without it. */
function targetsOf(
  routes: readonly HttpRoute[],
  path: string,
  sent: string,
): (Target | undefined)[] {
  // An unguarded route must also match the raw path, because the service may use a different
  // handler for `/login/` or `/%40me` than for `/login` or `/@me`.
  const index = routes.findIndex(
    ({ path: pattern = ALL_PATHS, resource }) =>
      pattern.test(path) && (resource !== false || pattern.test(sent)),
  );
  const route = routes[index]!;
  const hasLastSlash = path !== '/' && /(\/|%2f)$/i.test(sent);
  const earlier = hasLastSlash
    ? routes.slice(0, index).find((one) => guardsFolder(one, `${path}/`))
    : undefined;
  if (!earlier) return [targetOf(route, path)];
  const target = targetOf(earlier, `${path}/`);
  const isForAllPaths = (route.path ?? ALL_PATHS).source === ALL_PATHS.source;
  return isForAllPaths ? [target] : [target, targetOf(route, path)];
}

/**
 * A pattern for everything under `/orders/` also guards `/orders/` itself, unless the resource
 * would be derived from an empty capture group.
 */
function guardsFolder({ path: pattern, resource }: HttpRoute, folder: string): boolean {
  const found = resource !== false && pattern?.exec(folder);
  return found ? typeof resource === 'string' || !found.includes('') : false;
}

function targetOf(route: HttpRoute, path: string): Target | undefined {
  const { path: pattern = ALL_PATHS, resource, rule = 'reusable' } = route;
  if (resource === false) return undefined;
  return {
    resource: typeof resource === 'string' ? resource : resource(pattern.exec(path)!),
    rule,
  };
}

/** Detects a pattern that requires a trailing slash, other than `/` itself. */
const NEEDS_LAST_SLASH = /(?<!^\^)\\\/\$$/;

/**
 * Validates a route and uppercases its methods. A route that can never match would leave requests
 * unprotected.
 */
function checkRoute(route: HttpRoute): HttpRoute {
  checkOptions(route, ROUTE);
  const { methods, path, resource, rule } = route;
  checkRule(rule);
  const names = Array.isArray(methods) ? methods.map((name) => `${name}`.toUpperCase()) : [];
  const areKnown = names.length > 0 && names.every((name) => METHODS.includes(name));
  if (methods !== undefined && !areKnown) {
    const given = JSON.stringify(methods);
    throw invalidRoute(`\`methods\` must be an array such as ['PUT', 'POST'], but got ${given}.`);
  }
  if (path !== undefined && typeof path.exec !== 'function') {
    throw invalidRoute('`path` must be a regular expression, such as /^\\/orders\\//.');
  }
  if (path && NEEDS_LAST_SLASH.test(path.source)) {
    throw invalidRoute(
      `${path} wouldn't match the same path without its trailing slash. Remove that slash from the pattern.`,
    );
  }
  if (resource !== false && typeof resource !== 'function') checkResource(resource);
  return {
    ...route,
    ...(methods && { methods: names }),
    // A `resource` function always needs a pattern, because it may read the path from the match.
    ...(typeof resource === 'function' && { path: path ?? ALL_PATHS }),
  };
}

function invalidRoute(problem: string): HoldfastError {
  return invalidArgument(`Invalid route for the HTTP guard: ${problem}`);
}

/**
 * Adds a flag to the pattern. Also removes `g` and `y`, which would make a match depend on the
 * previous request.
 */
function withFlag({ path, ...route }: HttpRoute, added: 'i' | ''): HttpRoute {
  if (!path) return route;
  const flags = path.flags.replace(/[gy]/g, '').replace(added, '') + added;
  return { ...route, path: new RegExp(path, flags) };
}

/**
 * Matches the gap that a missing or empty route parameter leaves in a name such as `releases/${name}`. Two slashes
 * after a colon are allowed, because they belong to a URL.
 */
const GAP = /^$|.\/$|[^:]\/\/|(^|\/)undefined(\/|$)/;

/** Throws `invalid-argument` if part of the name is missing. */
export function checkResource(name: unknown): void {
  if (typeof name === 'string' && !GAP.test(name)) return;
  const text = `${JSON.stringify(name)} isn't a valid resource name. Check whether a route parameter is missing or empty.`;
  throw invalidArgument(text);
}
