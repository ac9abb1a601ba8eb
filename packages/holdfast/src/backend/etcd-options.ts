/** The options that `connect` takes with `etcd://`. The backend itself is in the package `@holdfast/etcd`. */
import type { ConnectionOptions as TlsOptions } from 'node:tls';
import type { Clock } from '../base/clock.ts';
import type { Random } from '../base/random.ts';
import type { Tracer } from '../base/tracer.ts';
import type { Duration } from '../model/duration.ts';

export interface EtcdOptions {
  /** @internal */
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
  /** Aborts the opening of the backend. @beta */
  readonly signal?: AbortSignal | undefined;
  /** CA, client certificate and key. If set, all connections use TLS. @beta */
  readonly tls?: TlsOptions | undefined;
  /** @beta */
  readonly user?: string | undefined;
  /** @beta */
  readonly password?: string | undefined;
  /** How long one member may take to answer before the next one is tried. @beta @default 2,000 */
  readonly attemptTimeout?: Duration | undefined;
  /** The time limit of a whole call. @beta @default 8,000 */
  readonly callTimeout?: Duration | undefined;
  /** Adds the context of the active span to requests. A batch gets the context of its first request. @internal */
  readonly tracer?: Tracer | undefined;
  /**
   * Called if the release of the cluster has known faults, and when its space will soon be used up.
   * @beta
   * @default Space warnings go to `process.emitWarning`; version warnings are dropped.
   */
  readonly onWarning?: ((message: string) => void) | undefined;
  /**
   * Limit in bytes for undelivered events of all watches together. Above it, watches with slow readers pause.
   * @beta
   * @default 32 MiB
   */
  readonly watchBytesMax?: number | undefined;
  /** The limit of the server for operations in a transaction. @beta @default 128 */
  readonly operationsMax?: number | undefined;
  /** The limit of the server for the size of a request. @beta @default 1.5 MiB */
  readonly requestBytesMax?: number | undefined;
}
