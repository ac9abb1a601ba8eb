/**
 * Records client and guard metrics in a prom-client registry.
 *
 *   const metrics = holdfastMetrics(register);
 *   const locks = await connect('file:./locks', { observer: metrics.observer });
 *   const orders = await guardFiles('./orders', { lock: 'orders/{name}', ...metrics.guard });
 *
 * To use a different metrics library, implement the `Observer` and `GuardHooks` interfaces instead.
 */

import type { Registry, RegistryContentType } from 'prom-client';
import type { Observer } from '../client/report/instrumentation.ts';
import { type GuardHooks, guardMetrics } from '../guard/metrics.ts';
import { invalidArgument } from '../model/errors.ts';
import { checkPeer } from '../peer.ts';
import { metricsObserver } from './lock-metrics.ts';

export type { GuardHooks } from '../guard/metrics.ts';
export { findingMetrics } from './finding-metrics.ts';

export interface HoldfastMetrics {
  /** Pass this to `connect` as the `observer` option. */
  readonly observer: Required<Observer>;
  /** Spread this into any guard's options. */
  readonly guard: GuardHooks;
}

/**
 * Registers Prometheus metrics for locks and guards, and returns the hooks that record them. Call it once per registry, and
 * share the result among your clients and guards.
 */
export function holdfastMetrics(registry: Registry<RegistryContentType>): HoldfastMetrics {
  checkPeer('prom-client');
  if (typeof registry?.registerMetric !== 'function') {
    throw invalidArgument('holdfastMetrics needs a prom-client registry, such as `register`.');
  }
  // The metrics are the same in the Prometheus and OpenMetrics formats.
  const plain = registry as Registry;
  return { observer: metricsObserver(plain), guard: guardMetrics(plain) };
}
