/**
 * An engine that a child process uses through its message channel, while the parent owns the embedded
 * store. A stopped child sends no renewals, so its lease expires, as over a network. Start the child
 * with `serialization: 'advanced'`.
 */
import type { ChildProcess } from 'node:child_process';
import { abortable } from '../../src/base/abort.ts';
import { type Deferred, deferred } from '../../src/base/deferred.ts';
import type { CallOptions, Capabilities, Kv } from '../../src/kv/contract.ts';
import type { Header } from '../../src/kv/model/transaction.ts';
import { WatchQueue } from '../../src/kv/model/watch/queue.ts';
import type { Watch, WatchBatch, WatchRequest } from '../../src/kv/model/watch/watch.ts';
import { abortError, HoldfastError } from '../../src/model/errors.ts';

const QUEUED_BYTES_MAX = 2 ** 20;

const METHODS = [
  'range',
  'txn',
  'grantLease',
  'keepAlive',
  'revokeLease',
  'leaseInfo',
  'compact',
  'raiseEra',
  'status',
] as const;
type KvMethod = (typeof METHODS)[number];
type Failure = Pick<HoldfastError, 'code' | 'message' | 'outcome' | 'details'>;

type Request =
  | { readonly type: 'hello' }
  | {
      readonly type: 'call';
      readonly id: number;
      readonly method: KvMethod;
      readonly args: unknown[];
    }
  | { readonly type: 'watch'; readonly id: number; readonly request: WatchRequest }
  | { readonly type: 'unwatch'; readonly id: number };
type Answer =
  | { readonly type: 'ready'; readonly capabilities: Capabilities }
  | { readonly type: 'answer'; readonly id: number; readonly value: unknown }
  | { readonly type: 'failure'; readonly id: number; readonly failure: Failure }
  | { readonly type: 'created'; readonly id: number; readonly header: Header }
  | { readonly type: 'batch'; readonly id: number; readonly batch: WatchBatch };

/** Marks the engine's messages on a channel that carries others, too. */
interface Envelope<T> {
  readonly engine: T;
}

/** The parent's side: serves the child until it exits. */
export function serveEngine(engine: Kv, child: ChildProcess): void {
  const watches = new Map<number, Watch>();
  const send = (answer: Answer): void => {
    if (child.connected) child.send({ engine: answer } satisfies Envelope<Answer>, () => {});
  };
  const fail = (id: number, error: unknown): void => {
    const { code, message, outcome, details } = HoldfastError.from(error);
    send({ type: 'failure', id, failure: { code, message, outcome, details } });
  };
  const forward = async (id: number, watch: Watch): Promise<void> => {
    send({ type: 'created', id, header: await watch.created });
    for await (const batch of watch) send({ type: 'batch', id, batch });
  };
  const handle = (request: Request): void => {
    if (request.type === 'hello') {
      send({ type: 'ready', capabilities: engine.capabilities });
      return;
    }
    const { id } = request;
    if (request.type === 'call') {
      const method = engine[request.method].bind(engine) as (
        ...args: unknown[]
      ) => Promise<unknown>;
      method(...request.args).then(
        (value) => send({ type: 'answer', id, value }),
        (error) => fail(id, error),
      );
    } else if (request.type === 'watch') {
      const watch = engine.watch(request.request);
      watches.set(id, watch);
      forward(id, watch).catch((error: unknown) => fail(id, error));
    } else {
      watches
        .get(id)
        ?.close()
        .catch(() => {});
      watches.delete(id);
    }
  };
  child.on('message', (message: Partial<Envelope<Request>>) => {
    if (message.engine) handle(message.engine);
  });
  child.once('exit', () => {
    for (const watch of watches.values()) watch.close().catch(() => {});
  });
}

/** The child's side: resolves when the parent is ready. */
export async function pipedEngine(): Promise<Kv> {
  const calls = new Map<number, Deferred<unknown>>();
  const watches = new Map<number, WatchQueue>();
  const ready = deferred<Capabilities>();
  let lastId = 0;
  const send = (request: Request): void => {
    process.send?.({ engine: request } satisfies Envelope<Request>);
  };
  const settle = (id: number): Deferred<unknown> | undefined => {
    const call = calls.get(id);
    calls.delete(id);
    return call;
  };
  const handle = (answer: Answer): void => {
    if (answer.type === 'ready') ready.resolve(answer.capabilities);
    else if (answer.type === 'answer') settle(answer.id)?.resolve(answer.value);
    else if (answer.type === 'created') watches.get(answer.id)?.confirmCreated(answer.header);
    else if (answer.type === 'batch') {
      const queue = watches.get(answer.id);
      if (queue) receive(queue, answer.batch);
    } else {
      const { code, message, outcome, details } = answer.failure;
      const error = new HoldfastError(code, message, { outcome, ...details });
      settle(answer.id)?.reject(error);
      watches.get(answer.id)?.fail(error);
    }
  };
  process.on('message', (message: Partial<Envelope<Answer>>) => {
    if (message.engine) handle(message.engine);
  });

  send({ type: 'hello' });

  const call = (method: KvMethod, args: unknown[]): Promise<unknown> => {
    const id = ++lastId;
    const answer = deferred<unknown>();
    calls.set(id, answer);
    // A signal cannot be sent. Aborting ends the wait here, and the call may still take effect.
    const signals = args.map((arg) => (arg as CallOptions | undefined)?.signal);
    const signal = signals.find((found) => found !== undefined);
    const plain = args.map((arg) =>
      typeof arg === 'object' && arg !== null ? { ...arg, signal: undefined } : arg,
    );
    send({ type: 'call', id, method, args: plain });
    return abortable(answer.promise, signal).catch((error: unknown) => {
      throw signal?.aborted ? abortError(signal, 'unknown') : error;
    });
  };
  const watch = (request: WatchRequest, { signal }: CallOptions = {}): Watch => {
    const id = ++lastId;
    const onEnd = (): void => {
      watches.delete(id);
      send({ type: 'unwatch', id });
    };
    const queue = new WatchQueue({ onEnd, onDrained() {}, requestProgress() {} });
    watches.set(id, queue);
    send({ type: 'watch', id, request });
    return queue.failOnAbort(signal);
  };
  const methods = Object.fromEntries(
    METHODS.map((method) => [method, (...args: unknown[]) => call(method, args)]),
  ) as unknown as Pick<Kv, KvMethod>;
  const close = async (): Promise<void> => {
    for (const open of watches.values()) await open.close();
    process.removeAllListeners('message');
    process.disconnect?.();
  };
  const capabilities = await ready.promise;
  return { ...methods, capabilities, watch, close, [Symbol.asyncDispose]: close };
}

/** Queues a batch, or fails the watch if its reader is too slow. */
function receive(queue: WatchQueue, batch: WatchBatch): void {
  if (queue.sizeBytes <= QUEUED_BYTES_MAX) queue.push(batch);
  else {
    const details = { resumeRevision: batch.header.revision };
    queue.fail(new HoldfastError('watch-overrun', 'the watch is read too slowly', details));
  }
}
