/**
 * Metrics of clients and guards in a registry of prom-client.
 *
 *   const metrics = holdfastMetrics(register);
 *   const locks = await connect('file:./locks', { observer: metrics.observer });
 *   const orders = await guardFiles('./orders', { lock: 'orders/{name}', ...metrics.guard });
 *
 * A program with another library for metrics implements the hooks `Observer` and `GuardHooks` instead.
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
  /** The `observer` option of `connect`. */
  readonly observer: Required<Observer>;
  /** Options for any guard. */
  readonly guard: GuardHooks;
}

/**
 * Registers Prometheus metrics for locks and guards, and returns the hooks that record them. Call it once per registry, and
 * share the result among your clients and guards.
 */
export function holdfastMetrics(registry: Registry<RegistryContentType>): HoldfastMetrics {
  checkPeer('prom-client');
  if (typeof registry?.registerMetric !== 'function') {
    throw invalidArgument('holdfastMetrics takes a registry of prom-client, such as `register`');
  }
  // The metrics are the same for both formats of the page.
  const plain = registry as Registry;
  return { observer: metricsObserver(plain), guard: guardMetrics(plain) };
}
