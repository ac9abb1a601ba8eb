/** Manages a case's clients, proxies, and processes, and cleans them up afterward. */
import type { ChildProcess } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import { eventually, within } from '#support/waiting.ts';
import type { BackendTarget } from '../../../../packages/holdfast/src/backend/open.ts';
import { connect, type LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { RunningBackend } from '../../support/backends.ts';
import { startChild } from '../../support/child.ts';

export const DEFAULT_TTL_MS = 10_000;
export const TTL_MS = 4_000;
export const BOUND_MS = TTL_MS + 2_000;
/**
 * On etcd, each waiter needs a separate transaction because its token is the revision, so a long
 * queue is slow to set up.
 */
const START_MS_MAX = 600_000;
const ADDRESSES = /127\.0\.0\.1:(\d+)[\d.:,]*/;

/** Chooses the cases to run, and collects their results. */
export interface Recorder {
  isChosen(one: { readonly name: string }): boolean;
  record(name: string, outcome: Promise<number | string>): Promise<void>;
  readonly control: Record<string, boolean>;
}

export class Scene implements AsyncDisposable {
  /** The name of the lock that this case uses. */
  readonly name: string = randomUUID();
  readonly backend: RunningBackend;
  readonly kind: string;
  readonly context: Context;
  readonly #steps: (() => unknown)[] = [];

  constructor(context: Context, backend: RunningBackend, kind: string) {
    this.context = { ...context, cleanup: (step) => this.#steps.push(step) };
    this.backend = backend;
    this.kind = kind;
    context.cleanup(() => this[Symbol.asyncDispose]());
  }

  async connect(target: BackendTarget = this.backend.url): Promise<LockClient> {
    const client = await connect(target, {
      ttl: TTL_MS,
      log: () => {},
      ...releaseOption(this.context),
    });
    this.context.cleanup(() => client.close());
    return client;
  }

  /** Starts a proxy to the backend for this case alone, and returns it along with its URL. */
  async startProxy(): Promise<{ readonly proxy: TcpProxy; readonly url: string }> {
    const proxy = await startProxy(Number(ADDRESSES.exec(this.backend.url)![1]));
    this.context.cleanup(() => proxy.close());
    return { proxy, url: this.backend.url.replace(ADDRESSES, `127.0.0.1:${proxy.port}`) };
  }

  /** Starts a worker process, and resolves when it's ready for the fault. */
  async startWorker(
    role: string,
    url = this.backend.url,
    ...rest: string[]
  ): Promise<ChildProcess> {
    const program = new URL('./worker.ts', import.meta.url);
    const args = [role, url, this.name, JSON.stringify(releaseOption(this.context)), ...rest];
    const [child] = await within(startChild(this.context, program, args), role, START_MS_MAX);
    return child.removeAllListeners('exit');
  }

  /**
   * Takes the lock on a new client. Returns a function that releases the lock and waits for
   * `withLock` to return.
   */
  async hold(): Promise<() => Promise<void>> {
    const [begun, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const running = (await this.connect()).withLock(this.name, () => {
      begun.resolve();
      return ended.promise;
    });
    await Promise.race([begun.promise, running]);
    return () => {
      ended.resolve();
      return running;
    };
  }

  /**
   * Queues the client for the lock, and resolves once it's waiting. The returned `finished` promise
   * resolves after the client has acquired and released the lock.
   */
  async enqueue(client: LockClient): Promise<{ readonly finished: Promise<void> }> {
    let hasJoined = false;
    const join = (): void => {
      hasJoined = true;
    };
    const finished = client.withLock(this.name, join, { onWait: join });
    finished.catch(join);
    await eventually(() => hasJoined, 'the place in the queue');
    return { finished };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    while (this.#steps.length > 0) await this.#steps.pop()!();
  }
}

export function releaseOption({ options }: Context): { readonly releaseInBackground: boolean } {
  return { releaseInBackground: Boolean(options.background) };
}

/** Returns how long the promise takes to resolve. Throws if that's longer than `boundMs`. */
export async function measure(finished: Promise<unknown>, boundMs = BOUND_MS): Promise<number> {
  const beganMs = performance.now();
  await within(finished, 'the next waiter', boundMs);
  return Math.round(performance.now() - beganMs);
}
