/** Injects the same faults as `faultyBackend`, but between the lock backend and etcd. */

import {
  type FaultOptions,
  Injector,
  type InstalledFault,
} from '../../../holdfast/src/testing/injector.ts';
import type { CallNumbers, Rule } from '../../../holdfast/src/testing/verdicts.ts';
import type { Kv } from '../../src/kv/contract.ts';
import type { WatchBatch, WatchRequest } from '../../src/kv/watch.ts';
import { type KvMessage, KvWrapper, type Send } from './kv-wrapper.ts';

export type KvRule = Rule<KvMessage & CallNumbers>;

type Options = FaultOptions & { readonly rules?: readonly KvRule[] };

export function faultyKv(kv: Kv, options: Options = {}): FaultyKv {
  const faulty = new FaultyKv(kv, options);
  for (const rule of options.rules ?? []) faulty.inject(rule);
  return faulty;
}

class FaultyKv extends KvWrapper {
  readonly #injector: Injector<KvMessage>;

  constructor(kv: Kv, options: FaultOptions) {
    super(kv);
    this.#injector = new Injector(options);
  }

  /** Installs a rule after the existing ones. */
  inject(rule: KvRule): InstalledFault {
    return this.#injector.inject(rule);
  }

  /** How many calls there have been so far. */
  calls(): number {
    return this.#injector.calls();
  }

  protected override call<T>(message: KvMessage, send: Send<T>, signal?: AbortSignal): Promise<T> {
    return this.#injector.call(message, send, signal);
  }

  /** A rule can delay each batch, or break the watch by dropping one. */
  override async *watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchBatch> {
    for await (const batch of this.inner.watch(request, signal)) {
      yield await this.call({ method: 'watch', request }, async () => batch, signal);
    }
  }

  override close(): Promise<void> {
    this.#injector.close();
    return this.inner.close();
  }
}
