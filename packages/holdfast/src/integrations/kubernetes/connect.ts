/** Opens a client for the Leases in a namespace, from either options or a URL passed to the CLI. */
import { abortAfter } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import { connectWith, type LockClient, type LockClientOptions } from '../../client/client.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { BACKEND_ID_LENGTH_MAX } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import { checkPeer } from '../../peer.ts';
import { LeaseAdapter } from './adapter.ts';
import { type KubeConfigLike, LeaseApi } from './api.ts';
import { toObjectName } from './lease.ts';

/** @beta */
export interface ClusterOptions {
  /**
   * How to reach the cluster. Defaults to `KUBECONFIG`, `~/.kube/config`, or the pod's service
   * account.
   */
  readonly kubeConfig?: KubeConfigLike | undefined;
  /**
   * The Kubernetes namespace for the Leases. Defaults to the pod's namespace, or the current
   * context's.
   */
  readonly namespace?: string | undefined;
  /**
   * Identifies this backend to guards, which never mix tokens from different backends. Defaults to
   * `kubernetes-NAMESPACE`.
   */
  readonly backendId?: string | undefined;
  /**
   * A number that's added to every fencing token. After you rebuild or restore the cluster, raise
   * it in all processes so that tokens keep increasing. Defaults to 0.
   */
  readonly tokenOffset?: number | undefined;
}

const CONNECT_MS_MAX = 10_000;

export async function connectCluster(
  options: ClusterOptions & LockClientOptions,
): Promise<LockClient> {
  const {
    kubeConfig = await loadKubeConfig(),
    namespace: given,
    backendId: named,
    tokenOffset = 0,
    ...rest
  } = options;
  if (typeof kubeConfig?.applyToHTTPSOptions !== 'function')
    throw invalidArgument('kubeConfig: expected a KubeConfig from @kubernetes/client-node');
  const namespace =
    given ?? kubeConfig.getContextObject(kubeConfig.getCurrentContext())?.namespace ?? 'default';
  const backendId = named ?? toObjectName(`kubernetes-${namespace}`, BACKEND_ID_LENGTH_MAX);
  if (!/^[a-z0-9-]{1,63}$/.test(namespace))
    throw invalidArgument(`namespace: "${namespace}" is not a valid Kubernetes namespace name`);
  if (!(backendId.length > 0 && backendId.length <= BACKEND_ID_LENGTH_MAX))
    throw invalidArgument(`backendId: expected 1 to ${BACKEND_ID_LENGTH_MAX} characters`);
  if (!Number.isSafeInteger(tokenOffset) || tokenOffset < 0)
    throw invalidArgument('tokenOffset: expected a non-negative whole number');
  const { clock = systemClock, random = systemRandom } = rest;
  const api = new LeaseApi(kubeConfig, namespace);
  return await connectWith(`kubernetes://${namespace}`, rest, async (_url, parts) => {
    const limit = abortAfter(clock, CONNECT_MS_MAX, undefined, parts?.signal as AbortSignal);
    await api.checkRights(limit.signal).finally(limit.unlink);
    return new LeaseAdapter({ api, clock, random, backendId, tokenOffset });
  });
}

/** Parses `kubernetes://NAMESPACE?backendId=NAME&tokenOffset=NUMBER`. Every part is optional. */
export function parseClusterUrl(url: string): ClusterOptions {
  const [, namespace, search] = /^kubernetes:(?:\/\/)?([^?]*?)\/?(\?.*)?$/is.exec(url)!;
  const query: { backendId?: string | undefined; tokenOffset?: string | undefined } =
    Object.fromEntries(new URLSearchParams(search));
  checkOptions(query, { backendId: 'string', tokenOffset: 'string' });
  return {
    ...query,
    namespace: namespace || undefined,
    tokenOffset: Number(query.tokenOffset ?? 0),
  };
}

async function loadKubeConfig(): Promise<KubeConfigLike> {
  checkPeer('@kubernetes/client-node');
  const { KubeConfig } = await import('@kubernetes/client-node').catch((cause) => {
    const text = `Can't load @kubernetes/client-node. Install it next to holdfast. The import failed with: ${errorMessage(cause)}`;
    throw new HoldfastError('unsupported', text, { cause });
  });
  try {
    const config = new KubeConfig();
    config.loadFromDefault();
    return config;
  } catch (error) {
    throw invalidArgument(`Can't read the kubeconfig: ${errorMessage(error)}`);
  }
}
