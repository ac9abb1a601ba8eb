/**
 * A backend that forwards every call to another backend. Subclasses can override individual
 * methods, or override `call` and `stream` to intercept all of them.
 */
import type {
  Backend,
  Batch,
  EpochRequest,
  LockRequest,
  Notice,
  OpenedSession,
  Page,
  Properties,
  Query,
  Queue,
  RecordUpdate,
  Result,
  SessionId,
  SessionRequest,
  Status,
  StoredRecord,
} from '../backend/contract.ts';

/** Maps each backend method to its request type. @beta */
export interface Requests {
  readonly open: SessionRequest;
  readonly renew: SessionId;
  readonly end: SessionId;
  readonly apply: Batch;
  readonly notices: SessionId;
  readonly queues: Query;
  readonly records: Query;
  readonly followHolders: string;
  readonly followRecords: string;
  readonly status: undefined;
  readonly beginEpoch: EpochRequest;
}

/** @beta */
export type BackendMethod = keyof Requests;

/** A method name paired with its request. @beta */
export type Message<R = Requests> = {
  readonly [M in keyof R]: { readonly method: M; readonly request: R[M] };
}[keyof R];

export type Send<T> = (signal?: AbortSignal) => Promise<T>;
export type OpenStream<T> = (signal: AbortSignal) => AsyncIterable<T>;

export class BackendWrapper implements Backend {
  protected readonly inner: Backend;

  constructor(inner: Backend) {
    this.inner = inner;
  }

  get properties(): Properties {
    return this.inner.properties;
  }

  open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession> {
    return this.call(
      { method: 'open', request },
      (limit) => this.inner.open(request, limit),
      signal,
    );
  }

  renew(request: SessionId, signal?: AbortSignal): Promise<void> {
    return this.call(
      { method: 'renew', request },
      (limit) => this.inner.renew(request, limit),
      signal,
    );
  }

  end(request: SessionId, signal?: AbortSignal): Promise<void> {
    return this.call({ method: 'end', request }, (limit) => this.inner.end(request, limit), signal);
  }

  apply(request: Batch, signal?: AbortSignal): Promise<readonly Result[]> {
    return this.call(
      { method: 'apply', request },
      (limit) => this.inner.apply(request, limit),
      signal,
    );
  }

  queues(request: Query, signal?: AbortSignal): Promise<Page<Queue>> {
    return this.call(
      { method: 'queues', request },
      (limit) => this.inner.queues(request, limit),
      signal,
    );
  }

  records(request: Query, signal?: AbortSignal): Promise<Page<StoredRecord>> {
    return this.call(
      { method: 'records', request },
      (limit) => this.inner.records(request, limit),
      signal,
    );
  }

  beginEpoch(request: EpochRequest, signal?: AbortSignal): Promise<Status> {
    return this.call(
      { method: 'beginEpoch', request },
      (limit) => this.inner.beginEpoch(request, limit),
      signal,
    );
  }

  status(signal?: AbortSignal): Promise<Status> {
    return this.call(
      { method: 'status', request: undefined },
      (limit) => this.inner.status(limit),
      signal,
    );
  }

  notices(request: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    return this.stream(
      { method: 'notices', request },
      (limit) => this.inner.notices(request, limit),
      signal,
    );
  }

  followHolders(request: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    return this.stream(
      { method: 'followHolders', request },
      (limit) => this.inner.followHolders(request, limit),
      signal,
    );
  }

  followRecords(request: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return this.stream(
      { method: 'followRecords', request },
      (limit) => this.inner.followRecords(request, limit),
      signal,
    );
  }

  close(): Promise<void> {
    return this.inner.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  protected call<T>(_message: Message, send: Send<T>, signal?: AbortSignal): Promise<T> {
    return send(signal);
  }

  protected stream<T>(
    _message: Message,
    open: OpenStream<T>,
    signal: AbortSignal,
  ): AsyncIterable<T> {
    return open(signal);
  }
}
