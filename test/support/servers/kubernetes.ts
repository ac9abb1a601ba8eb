/** Starts a real kube-apiserver with RBAC on its own etcd, and applies the Role that we ship. */
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { KubeConfig, loadAllYaml } from '@kubernetes/client-node';
import type { Lease } from '../../../packages/holdfast/src/integrations/kubernetes/lease.ts';
import { eventually } from '../waiting.ts';
import { type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';
import { type Etcd, startEtcd } from './etcd.ts';

const ROLE = new URL('../../../deploy/kubernetes/role.yaml', import.meta.url);
export const LEASES = '/apis/coordination.k8s.io/v1/namespaces/shop/leases';

export async function startKubernetes(): Promise<Cluster> {
  const cluster = new Cluster(await freePort());
  try {
    await cluster.build();
    return cluster;
  } catch (error) {
    await cluster.stop();
    throw error;
  }
}

export class Cluster {
  readonly #directory = freshDirectory('kubernetes');
  readonly #certificate = join(this.#directory, 'apiserver.crt');
  readonly #adminToken = randomUUID();
  readonly #port: number;
  #etcd: Etcd | undefined;
  apiServer: Daemon | undefined;
  /** The kubeconfig of the service account in role.yaml. */
  configPath = '';

  constructor(port: number) {
    this.#port = port;
  }

  /** Starts with an empty etcd, even if the cluster has run before. */
  async build(): Promise<void> {
    await this.#kill();
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    writeFileSync(
      join(this.#directory, 'accounts.key'),
      privateKey.export({ type: 'sec1', format: 'pem' }),
    );
    writeFileSync(
      join(this.#directory, 'tokens.csv'),
      `${this.#adminToken},admin,1,system:masters\n`,
    );
    this.#etcd = await startEtcd();
    await this.startApiServer();
    await this.call('POST', '/api/v1/namespaces', { metadata: { name: 'shop' } });
    this.configPath = await this.addAccount('holdfast');
  }

  async startApiServer(): Promise<void> {
    this.apiServer = await startDaemon({
      command: 'kube-apiserver',
      args: [
        `--etcd-servers=${this.#etcd!.url}`,
        `--secure-port=${this.#port}`,
        '--bind-address=127.0.0.1',
        '--advertise-address=127.0.0.1',
        '--endpoint-reconciler-type=none',
        '--service-cluster-ip-range=10.0.0.0/24',
        '--cert-dir=.',
        '--authorization-mode=RBAC',
        '--token-auth-file=tokens.csv',
        '--service-account-issuer=https://kubernetes.default.svc',
        '--service-account-key-file=accounts.key',
        '--service-account-signing-key-file=accounts.key',
      ],
      port: this.#port,
      directory: this.#directory,
      ready: async () => (await this.call<string>('GET', '/readyz')) === 'ok',
    });
  }

  /**
   * Starts kube-controller-manager, which competes for the Lease `name` with a lease duration of 4
   * seconds.
   */
  startControllerManager(name: string): Promise<Daemon> {
    return startDaemon({
      command: 'kube-controller-manager',
      args: [
        `--kubeconfig=${this.writeAdminConfig()}`,
        '--secure-port=0',
        '--controllers=serviceaccount-controller',
        '--leader-elect-resource-namespace=shop',
        `--leader-elect-resource-name=${name}`,
        '--leader-elect-lease-duration=4s',
        '--leader-elect-renew-deadline=3s',
        '--leader-elect-retry-period=300ms',
      ],
      port: 0,
      directory: freshDirectory('controller-manager'),
      ready: async () => true,
    });
  }

  /** Applies role.yaml for an account, and returns the path of its kubeconfig. */
  async addAccount(name: string, edit = (yaml: string): string => yaml): Promise<string> {
    const yaml = edit(readFileSync(ROLE, 'utf8').replaceAll('name: holdfast', `name: ${name}`));
    for (const object of loadAllYaml(yaml)) {
      const group = object.apiVersion === 'v1' ? 'api/v1' : `apis/${object.apiVersion}`;
      await this.call('POST', `/${group}/namespaces/shop/${object.kind.toLowerCase()}s`, object);
    }
    await eventually(() => this.#mayRead(name), 'the Role to take effect');
    const path = `/api/v1/namespaces/shop/serviceaccounts/${name}/token`;
    const { status } = await this.call<{ status: { token: string } }>('POST', path, { spec: {} });
    return this.#writeConfig(name, status.token);
  }

  /** Returns the path of the administrator's kubeconfig. */
  writeAdminConfig(): string {
    return this.#writeConfig('admin', this.#adminToken);
  }

  loadConfig(path: string = this.configPath): KubeConfig {
    const config = new KubeConfig();
    config.loadFromFile(path);
    return config;
  }

  /**
   * Sends an API request as the administrator. If it fails, the error message starts with the HTTP
   * status.
   */
  async call<T = Lease>(method: string, path: string, body?: object): Promise<T> {
    const headers = {
      authorization: `Bearer ${this.#adminToken}`,
      'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
    };
    const options = {
      method,
      headers,
      ca: readFileSync(this.#certificate),
      signal: AbortSignal.timeout(15_000),
    };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(`https://127.0.0.1:${this.#port}${path}`, options, resolve)
        .on('error', reject)
        .end(JSON.stringify(body));
    });
    const content = await text(response);
    if (response.statusCode! >= 300) throw new Error(`${response.statusCode}: ${content}`);
    return (content.startsWith('{') ? JSON.parse(content) : content) as T;
  }

  async stop(): Promise<void> {
    await this.#kill();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  async #kill(): Promise<void> {
    await this.apiServer?.kill();
    await this.#etcd?.stop();
  }

  async #mayRead(account: string): Promise<boolean> {
    const resourceAttributes = {
      namespace: 'shop',
      verb: 'get',
      group: 'coordination.k8s.io',
      resource: 'leases',
      name: 'allowed',
    };
    const spec = { user: `system:serviceaccount:shop:${account}`, resourceAttributes };
    const path = '/apis/authorization.k8s.io/v1/subjectaccessreviews';
    return (await this.call<{ status: { allowed: boolean } }>('POST', path, { spec })).status
      .allowed;
  }

  #writeConfig(name: string, token: string): string {
    const path = join(this.#directory, `${name}.kubeconfig`);
    const cluster = {
      server: `https://127.0.0.1:${this.#port}`,
      'certificate-authority': this.#certificate,
    };
    const config = {
      apiVersion: 'v1',
      kind: 'Config',
      clusters: [{ name, cluster }],
      users: [{ name, user: { token } }],
      contexts: [{ name, context: { cluster: name, user: name, namespace: 'shop' } }],
      'current-context': name,
    };
    writeFileSync(path, JSON.stringify(config));
    return path;
  }
}
