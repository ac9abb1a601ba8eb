/**
 * Calls the Kubernetes API for the Leases in one namespace. `@kubernetes/client-node` supplies the
 * address and credentials. We don't use its generated client, which opens a new connection for each
 * request and drops unknown fields.
 */
import http from 'node:http';
import https from 'node:https';
import { text as readText } from 'node:stream/consumers';
import { abortable } from '../../base/abort.ts';
import {
  type ErrorCode,
  errorMessage,
  HoldfastError,
  invalidArgument,
} from '../../model/errors.ts';
import type { Lease } from './lease.ts';

/** The methods that Holdfast uses on a `KubeConfig` from `@kubernetes/client-node`. @beta */
export interface KubeConfigLike {
  getCurrentCluster(): { readonly server: string; readonly proxyUrl?: string | undefined } | null;
  getCurrentContext(): string;
  getContextObject(name: string): { readonly namespace?: string | undefined } | null;
  applyToHTTPSOptions(options: object): Promise<void>;
}

interface ApiResponse {
  readonly status: number;
  readonly text: string;
  readonly serverMs: number;
}

interface RulesReview {
  readonly incomplete: boolean;
  readonly resourceRules: Partial<Record<'verbs' | 'apiGroups' | 'resources', string[]>>[] | null;
}

type Verb = keyof typeof METHODS;
type Request = { readonly body?: object; readonly signal: AbortSignal };

const GROUP = 'coordination.k8s.io';
const METHODS = { get: 'GET', create: 'POST', update: 'PUT', delete: 'DELETE' } as const;
const CODES: Readonly<Record<number, ErrorCode>> = {
  400: 'invalid-argument',
  401: 'unauthenticated',
  404: 'not-found',
  413: 'request-too-large',
  422: 'invalid-argument',
};

export class LeaseApi {
  readonly #config: KubeConfigLike;
  readonly #namespace: string;
  readonly #agent = new https.Agent({ keepAlive: true, timeout: 30_000 });

  constructor(config: KubeConfigLike, namespace: string) {
    this.#config = config;
    this.#namespace = namespace;
  }

  /** Reads a Lease. `serverMs` is the API server's wall clock time. */
  async get(name: string, signal: AbortSignal): Promise<{ lease?: Lease; serverMs: number }> {
    const response = await this.#call('get', name, { signal });
    return {
      serverMs: response.serverMs,
      ...(response.status !== 404 && { lease: parse<Lease>(response) }),
    };
  }

  /** Creates or replaces a Lease. Returns `undefined` if another write came first. */
  async save(body: Lease, signal: AbortSignal): Promise<Lease | undefined> {
    const { uid, name } = body.metadata;
    const response = await this.#call(uid ? 'update' : 'create', uid ? name : '', { body, signal });
    return response.status === 409 ? undefined : parse(response);
  }

  /** Returns `undefined` if another write came first. */
  async delete({ metadata }: Lease, signal: AbortSignal): Promise<object | undefined> {
    const { name, uid, resourceVersion } = metadata;
    const body = { preconditions: { uid, resourceVersion } };
    const response = await this.#call('delete', name, { body, signal });
    return response.status === 409 || response.status === 404 ? undefined : parse(response);
  }

  /**
   * Checks permissions up front. A missing one might otherwise only affect renewals or releases,
   * which don't report errors.
   */
  async checkRights(signal: AbortSignal): Promise<void> {
    if ((await this.#findMissingVerbs(signal)).length === 0) return;
    await this.#ensureReady(signal);
    const missing = await this.#findMissingVerbs(signal);
    if (missing.length > 0) throw this.#deniedError(missing);
  }

  close(): void {
    this.#agent.destroy();
  }

  async #findMissingVerbs(signal: AbortSignal): Promise<string[]> {
    const path = '/apis/authorization.k8s.io/v1/selfsubjectrulesreviews';
    const body = { spec: { namespace: this.#namespace } };
    const response = await this.#send('POST', path, { body, signal });
    const review =
      response.status === 403 ? undefined : parse<{ status: RulesReview }>(response).status;
    if (!review || review.incomplete) return [];
    const has = (list: string[] | undefined, item: string) =>
      list?.includes(item) || list?.includes('*');
    const verbs = review.resourceRules
      ?.filter((rule) => has(rule.apiGroups, GROUP) && has(rule.resources, 'leases'))
      .flatMap((rule) => rule.verbs ?? []);
    return Object.keys(METHODS).filter((verb) => !has(verbs, verb));
  }

  async #call(verb: Verb, name: string, request: Request): Promise<ApiResponse> {
    const path = `/apis/${GROUP}/v1/namespaces/${this.#namespace}/leases${name && `/${name}`}`;
    const first = await this.#send(METHODS[verb], path, request);
    // The credentials worked at startup, so they may just be rotating. Treat this as temporary, so
    // that it doesn't stop a campaign.
    if (first.status === 401) throw new HoldfastError('unavailable', describe(first));
    if (first.status !== 403) return first;
    await this.#ensureReady(request.signal);
    const second = await this.#send(METHODS[verb], path, request);
    if (second.status === 403) throw this.#deniedError([verb], ` (${describe(second)})`);
    return second;
  }

  /** While an API server is starting, it denies requests until it has loaded the Roles. */
  async #ensureReady(signal: AbortSignal): Promise<void> {
    if ((await this.#send('GET', '/readyz', { signal })).status === 200) return;
    throw new HoldfastError(
      'unavailable',
      'The Kubernetes API server denied access to Leases, but is not ready yet. Try again shortly.',
    );
  }

  #deniedError(verbs: readonly string[], detail = ''): HoldfastError {
    const text = `This account isn't allowed to ${verbs.join(', ')} leases.${GROUP} in the namespace "${this.#namespace}". Bind it to the Role in holdfast/deploy/kubernetes/role.yaml.${detail}`;
    return new HoldfastError('permission-denied', text);
  }

  async #send(method: string, path: string, { body, signal }: Request): Promise<ApiResponse> {
    const cluster = this.#config.getCurrentCluster();
    if (!cluster)
      throw invalidArgument(
        'The kubeconfig has no current cluster. Select one with `kubectl config use-context`.',
      );
    const url = cluster.server.replace(/\/$/, '') + path;
    const isSecure = url.startsWith('https:');
    const data = Buffer.from(body ? JSON.stringify(body) : '');
    const headers = {
      'content-type': 'application/json',
      'content-length': data.length,
      'user-agent': 'holdfast',
    };
    const options: https.RequestOptions = { method, headers, signal };
    try {
      // Apply the credentials on every request, because service account tokens rotate.
      await abortable(this.#config.applyToHTTPSOptions(options), signal);
      if (isSecure && !cluster.proxyUrl) options.agent = this.#agent;
      const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
        (isSecure ? https : http).request(url, options, resolve).on('error', reject).end(data);
      });
      const serverMs = Date.parse(response.headers.date ?? '');
      return { status: response.statusCode!, text: await readText(response), serverMs };
    } catch (cause) {
      const text = `No response from the Kubernetes API server at ${cluster.server}: ${errorMessage(cause)}`;
      throw new HoldfastError('unavailable', text, { cause, outcome: 'unknown' });
    }
  }
}

function parse<T>(response: ApiResponse): T {
  if (response.status < 300 && response.text.startsWith('{')) return JSON.parse(response.text) as T;
  const code = CODES[response.status];
  const outcome = code ? 'rejected' : 'unknown';
  throw new HoldfastError(code ?? 'unavailable', describe(response), { outcome });
}

/** Doesn't assume that the body is JSON, because the response may come from a proxy. */
function describe({ status, text }: ApiResponse): string {
  const message = /"message":\s*"(.*?[^\\])"/.exec(text)?.[1]?.replaceAll('\\"', '"');
  return `The Kubernetes API server responded with ${status}: ${(message ?? text).slice(0, 400)}`;
}
