/**
 * gRPC call metrics, exported under both Holdfast's names and the names that etcd's gRPC library
 * uses.
 */

import { collectors, type Labels } from 'holdfast/internal';
import { Counter, Gauge, type Registry } from 'prom-client';
import type { Method } from '../../wire/messages/descriptor.ts';
import { METHODS } from '../../wire/messages/methods.ts';
import { DATA_LOSS, INTERNAL, UNAVAILABLE, UNKNOWN } from '../../wire/messages/status.ts';
import { Durations, registerDurations } from './durations.ts';

/** Names of the gRPC codes as in the Go library, by number. */
const CODE_NAMES = [
  ...['OK', 'Canceled', 'Unknown', 'InvalidArgument', 'DeadlineExceeded', 'NotFound'],
  ...['AlreadyExists', 'PermissionDenied', 'ResourceExhausted', 'FailedPrecondition', 'Aborted'],
  ...['OutOfRange', 'Unimplemented', 'Internal', 'Unavailable', 'DataLoss', 'Unauthenticated'],
];

/**
 * Methods that write. etcd counts their failures as failed proposals, because there they go through
 * consensus.
 */
const WRITES = new Set(
  ['KV/Put', 'KV/DeleteRange', 'KV/Txn', 'KV/Compact', 'Lease/LeaseGrant', 'Lease/LeaseRevoke'].map(
    (name) => `/etcdserverpb.${name}`,
  ),
);
/** Codes for a fault of the server. */
const FAULTS = new Set([UNKNOWN, INTERNAL, UNAVAILABLE, DATA_LOSS]);

interface MethodMetrics {
  readonly labels: Labels;
  readonly codes: number[];
  readonly took: Durations;
  started: number;
}

export class CallMetrics {
  readonly #methods = new Map<string, MethodMetrics>();

  constructor(registry: Registry) {
    const { counter } = collectors(registry, { Counter, Gauge });
    const name = 'holdfast_call_seconds';
    // Unused methods add no buckets to the page.
    registerDurations(registry, { name, help: 'Time from request to response.' }, () =>
      [...this.#methods].flatMap(([method, { took }]) =>
        took.count > 0 ? took.values(name, { method }) : [],
      ),
    );
    for (const method of METHODS) {
      const took = new Durations();
      const labels = labelsOf(method);
      const codes = CODE_NAMES.map(() => 0);
      this.#methods.set(method.path, { labels, codes, took, started: 0 });
    }
    counter(
      'grpc_server_handled_total{grpc_type,grpc_service,grpc_method,grpc_code}',
      'Completed calls, by method and gRPC code.',
      () => this.#ended(),
    );
    counter(
      'grpc_server_started_total{grpc_type,grpc_service,grpc_method}',
      'Started calls. Unary calls are only counted once they complete.',
      () => this.#started(),
    );
    counter('etcd_server_proposals_failed_total', 'Writes that failed with a server error.', () =>
      this.#failedWrites(),
    );
  }

  /**
   * Counts a stream that begins. Open streams are the difference between started and ended ones.
   */
  streamStarted(path: string): void {
    const method = this.#methods.get(path);
    if (method) method.started++;
  }

  ended(path: string, code: number, seconds: number): void {
    const method = this.#methods.get(path);
    if (!method) return;
    method.codes[code < CODE_NAMES.length ? code : UNKNOWN]!++;
    method.took.observe(seconds);
  }

  *#ended(): Iterable<readonly [Labels, number]> {
    for (const { labels, codes } of this.#methods.values()) {
      for (const [code, count] of codes.entries()) {
        if (count > 0) yield [{ ...labels, grpc_code: CODE_NAMES[code]! }, count];
      }
    }
  }

  *#started(): Iterable<readonly [Labels, number]> {
    for (const { labels, codes, started } of this.#methods.values()) {
      const ended = codes.reduce((sum, count) => sum + count, 0);
      const streams = labels.grpc_type !== 'unary';
      if (started + ended > 0) yield [labels, streams ? started : ended];
    }
  }

  #failedWrites(): number {
    let failed = 0;
    for (const path of WRITES) {
      const { codes = [] } = this.#methods.get(path) ?? {};
      for (const code of FAULTS) failed += codes[code] ?? 0;
    }
    return failed;
  }
}

function labelsOf({ path, kind }: Method): Labels {
  const [, service = '', method = ''] = path.split('/');
  return { grpc_type: kind.replace('-', '_'), grpc_service: service, grpc_method: method };
}
