/** Options for `connect` with an `etcd://` URL. The backend itself is in `@holdfast/etcd`. */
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
  /** Cancels opening the backend. */
  readonly signal?: AbortSignal | undefined;
  /** The CA, client certificate, and key. If set, all connections use TLS. */
  readonly tls?: TlsOptions | undefined;
  /** The user to log in as, if the URL doesn't have one. */
  readonly user?: string | undefined;
  /** The password for `user`. */
  readonly password?: string | undefined;
  /** How long to wait for one cluster member before trying the next. @default 2,000 */
  readonly attemptTimeout?: Duration | undefined;
  /** The timeout for an entire call, across all attempts. @default 8,000 */
  readonly callTimeout?: Duration | undefined;
  /**
   * Attaches the active span's context to requests. A batch uses its first request's context.
   * @internal
   */
  readonly tracer?: Tracer | undefined;
  /**
   * Called if the cluster runs an etcd version with known bugs, or is about to run out of space.
   * @default Space warnings go to `process.emitWarning`; version warnings are dropped.
   */
  readonly onWarning?: ((message: string) => void) | undefined;
  /**
   * Maximum total size of undelivered events across all watches, in bytes. Above this limit,
   * a watch whose reader is behind drops its events and reads the current keys instead.
   * @default 32 MiB
   */
  readonly watchBytesMax?: number | undefined;
  /** The server's limit on operations per transaction. @default 128 */
  readonly operationsMax?: number | undefined;
  /** The server's limit on request size, in bytes. @default 1.5 MiB */
  readonly requestBytesMax?: number | undefined;
}
