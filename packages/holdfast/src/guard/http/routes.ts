/**
 * Finds the resource of a request by its method and path, for a proxy, which does not know how the service routes.
 *
 * A request without a route is guarded or refused if its method may change something, so that a forgotten route is not a gap
 * in the protection.
 */
import { type IncomingMessage, METHODS } from 'node:http';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { SAFE_METHODS } from './headers.ts';
import { pathAsSent, pathReadings } from './target.ts';

/** @beta */
export interface HttpRoute {
  /** `GET` includes `HEAD`, which servers answer with the same handler. @default all methods */
  readonly methods?: readonly string[] | undefined;
  /**
   * Matched against the decoded path without the query, first without a slash at its end and then with it. If this
   * pattern is needed to route a request, a path that services could read in several ways is refused.
   * @default all paths
   */
  readonly path?: RegExp | undefined;
  /**
   * The resource, or a function that derives it from the match. `false`: the request needs no grant, provided that the
   * pattern also matches the raw, undecoded path.
   */
  readonly resource: string | ((match: RegExpExecArray) => string) | false;
  readonly rule?: TokenRule | undefined;
}

const ROUTE: OptionNames<HttpRoute> = { methods: true, path: true, resource: true, rule: true };

/** The resource that a request is guarded as. */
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
   * The first route that matches decides. `resource` guards the unsafe requests that match no route. Without it, they
   * are refused if any route guards by path: the service may know one of these resources by another path, too.
   */
  constructor(routes: readonly HttpRoute[], resource?: string) {
    const own = routes.map(checkRoute);
    const hasPaths = own.some((route) => route.path && route.resource !== false);
    const rest = checkRoute({ resource: resource ?? (hasPaths ? rejectPath : 'http') });
    const checked = [...own, SAFE, rest];
    this.#tables = (['', 'i'] as const).map((flag) => checked.map((one) => withFlag(one, flag)));
  }

  /**
   * Returns undefined for a request that needs no grant. The path must lead to the same resource with and without letter
   * case, and whether an encoded slash separates segments or not. So must the header `Destination`, with which `MOVE` and
   * `COPY` of WebDAV and CouchDB name what they overwrite.
   * Errors: `invalid-argument`.
   */
  find({ method = 'GET', url = '/', headers }: IncomingMessage): Target | undefined {
    const target = this.#find(url, (route) => isFor(route, method));
    const { destination } = headers;
    if (destination === undefined) return target;
    const overwritten = this.#find(String(destination), (route) => isFor(route, 'PUT'));
    if (overwritten?.resource === target?.resource) return target;
    throw invalidArgument(
      `the path of the request belongs to ${nameOf(target)}, and its header Destination to ${nameOf(overwritten)}: write to the destination with PUT, under its own grant`,
    );
  }

  /** The resource of a path by the first route that guards it, for any method. Errors: `invalid-argument`. */
  resourceAt(url: string): string {
    return this.#find(url, ({ resource }) => resource !== false)!.resource;
  }

  #find(url: string, applies: (route: HttpRoute) => boolean): Target | undefined {
    const tables = this.#tables.map((routes) => routes.filter(applies));
    // If the first route is for all paths, the spelling of the path does not matter.
    const paths = tables.some(([first]) => first?.path) ? pathReadings(url) : [''];
    const sent = pathAsSent(url);
    const [target, ...others] = tables.flatMap((routes) =>
      paths.flatMap((path) => targetsOf(routes, path, sent)),
    );
    // A service that does not split at an encoded slash decodes it in the name.
    const nameIn = (one?: Target): string | undefined =>
      one && String(one.resource).replaceAll('%2F', '/');
    const isSame = (one?: Target): boolean =>
      nameIn(one) === nameIn(target) && one?.rule === target?.rule;
    if (others.every(isSame)) return target;
    throw invalidArgument(
      `the path ${JSON.stringify(paths[0])} can be read in several ways, which are different resources: send it in the letter case of its route, without encoded slashes, and without a slash at its end`,
    );
  }
}

function rejectPath({ input }: RegExpExecArray): never {
  const text = `no route is for this method and the path ${JSON.stringify(input)}: add one, or the option \`resource\` for all other paths`;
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
  // For `/login/` or `/%40me`, the service may run another handler than for `/login` or `/@me`.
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
 * A pattern for all below `/orders/` also guards `/orders/` itself, unless the resource is derived from a match with an
 * empty group.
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

/** A pattern for a path with a slash at its end, except for `/` itself. */
const NEEDS_LAST_SLASH = /(?<!^\^)\\\/\$$/;

/** Returns the route with its methods in upper case. A route that never matches would leave a gap in the protection. */
function checkRoute(route: HttpRoute): HttpRoute {
  checkOptions(route, ROUTE);
  const { methods, path, resource, rule } = route;
  checkRule(rule);
  const names = Array.isArray(methods) ? methods.map((name) => `${name}`.toUpperCase()) : [];
  const areKnown = names.length > 0 && names.every((name) => METHODS.includes(name));
  if (methods !== undefined && !areKnown) {
    const given = JSON.stringify(methods);
    throw invalidRoute(`methods: expected a list such as ['PUT', 'POST'], got ${given}`);
  }
  if (path !== undefined && typeof path.exec !== 'function') {
    throw invalidRoute('path: expected a regular expression such as /^\\/orders\\//');
  }
  if (path && NEEDS_LAST_SLASH.test(path.source)) {
    throw invalidRoute(
      `path: ${path} would miss the same path without its last slash: leave that slash out`,
    );
  }
  if (resource !== false && typeof resource !== 'function') checkResource(resource);
  return {
    ...route,
    ...(methods && { methods: names }),
    // The function may read the path from its match.
    ...(typeof resource === 'function' && { path: path ?? ALL_PATHS }),
  };
}

function invalidRoute(problem: string): HoldfastError {
  return invalidArgument(`a route of the HTTP guard: ${problem}`);
}

/** Adds a flag to the pattern. Removes `g` and `y`, with which a match would depend on the previous request. */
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

/** Refuses names of which a part is missing. Errors: `invalid-argument`. */
export function checkResource(name: unknown): void {
  if (typeof name === 'string' && !GAP.test(name)) return;
  const text = `expected the name of a resource, got ${JSON.stringify(name)}: a route parameter is missing or empty`;
  throw invalidArgument(text);
}
