/** Opens a client on the Leases of a namespace, from options or from the URL of a command. */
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
  /** Default: `KUBECONFIG`, `~/.kube/config`, or the service account of the pod. */
  readonly kubeConfig?: KubeConfigLike | undefined;
  /** The Kubernetes namespace of the Leases. Default: that of the pod, or of the current context. */
  readonly namespace?: string | undefined;
  /** The name that guards pin. Default `kubernetes-NAMESPACE`. */
  readonly backendId?: string | undefined;
  /** Added to each token. Raise it in all processes after the cluster was rebuilt or restored. Default 0. */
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
    throw invalidArgument('kubeConfig: expected a KubeConfig of @kubernetes/client-node');
  const namespace =
    given ?? kubeConfig.getContextObject(kubeConfig.getCurrentContext())?.namespace ?? 'default';
  const backendId = named ?? toObjectName(`kubernetes-${namespace}`, BACKEND_ID_LENGTH_MAX);
  if (!/^[a-z0-9-]{1,63}$/.test(namespace))
    throw invalidArgument(`namespace: "${namespace}" is not the name of a Kubernetes namespace`);
  if (!(backendId.length > 0 && backendId.length <= BACKEND_ID_LENGTH_MAX))
    throw invalidArgument(`backendId: expected 1 to ${BACKEND_ID_LENGTH_MAX} characters`);
  if (!Number.isSafeInteger(tokenOffset) || tokenOffset < 0)
    throw invalidArgument('tokenOffset: expected a whole number from 0');
  const { clock = systemClock, random = systemRandom } = rest;
  const api = new LeaseApi(kubeConfig, namespace);
  return await connectWith(`kubernetes://${namespace}`, rest, async (_url, parts) => {
    const limit = abortAfter(clock, CONNECT_MS_MAX, undefined, parts?.signal as AbortSignal);
    await api.checkRights(limit.signal).finally(limit.unlink);
    return new LeaseAdapter({ api, clock, random, backendId, tokenOffset });
  });
}

/** `kubernetes://NAMESPACE?backendId=NAME&tokenOffset=NUMBER`, where each part is optional. */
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
    const text = `cannot load @kubernetes/client-node; install it beside holdfast, in version 1 for Node.js 20: ${errorMessage(cause)}`;
    throw new HoldfastError('unsupported', text, { cause });
  });
  try {
    const config = new KubeConfig();
    config.loadFromDefault();
    return config;
  } catch (error) {
    throw invalidArgument(`cannot read the kubeconfig: ${errorMessage(error)}`);
  }
}
