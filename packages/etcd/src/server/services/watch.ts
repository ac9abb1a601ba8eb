/**
 * The Watch service. One stream carries many watches, each with its own ID. It follows etcd's
 * protocol:
 *
 * - A watch's `created` response comes before any of its events.
 * - A rejected watch gets a single response with `created`, `canceled`, and ID -1.
 * - Events from one revision aren't split up unless the client asked for fragments.
 * - A progress response is sent once every watch on the stream has reached its revision.
 */

import { HoldfastError } from 'holdfast';
import { abortable, type Deferred, deferred, endOf } from 'holdfast/internal';
import { IdMap } from '../../base/id-map.ts';
import type { KeyRange } from '../../kv/model/range.ts';
import type { Header, Revision } from '../../kv/model/transaction.ts';
import { supportListener } from '../../kv/model/watch/relay.ts';
import type {
  ListenableWatch,
  WatchBatch,
  WatchListener,
  WatchRequest as WatchRange,
} from '../../kv/model/watch/watch.ts';
import { watchToModel } from '../../wire/messages/convert.ts';
import type {
  WatchCreateRequest,
  WatchRequest,
  WatchResponseInit,
} from '../../wire/messages/gen/rpc.ts';
import { WatchService } from '../../wire/messages/methods.ts';
import { rpcError, statusOf } from '../../wire/messages/status.ts';
import type { Scheduler } from '../../wire/net/limits/scheduler.ts';
import type { StreamCall } from '../../wire/net/server/grpc-server.ts';
import type { Backend, ServiceKv } from '../backend.ts';
import type { Call } from '../call.ts';
import { BatchEncoder, FramedOutlet, ObjectOutlet, type WatchOutlet } from '../watch/outlet.ts';
import { type Handler, stream } from './service.ts';

const REFUSED_ID = -1;
/** Estimated memory of a watch, without its keys. */
const WATCH_BYTES = 2_560;
/** Copies of a watch's keys in memory, here and in the store. */
const KEY_COPIES = 3;

export function watchService(backend: Backend): Handler[] {
  const encoder = new BatchEncoder(backend);
  const streams = new WatchStreams(backend);
  return [
    stream(WatchService.Watch, (requests, call) => serveObjects(backend, requests, call, streams), {
      runOnFrames: (frames, call) => serveFrames(backend, frames, call, { encoder, streams }),
    }),
  ];
}

async function* serveObjects(
  backend: Backend,
  requests: AsyncIterable<WatchRequest>,
  call: Call,
  streams: WatchStreams,
): AsyncGenerator<WatchResponseInit> {
  const outlet = new ObjectOutlet(backend, (bytes) => call.countAnswerBytes(bytes));
  const watches = new WatchStream(backend, call, outlet, streams);
  // Not awaited: the client may keep its side of the stream open after the end.
  watches.read(requests).catch((error: unknown) => outlet.end(error));
  const over = backend.availability.link(call.signal);
  abortable(new Promise(() => {}), over.signal).catch((reason: unknown) => outlet.end(reason));
  try {
    yield* outlet;
  } finally {
    over.unlink();
    outlet.end();
    await watches.close();
  }
}

/** Watches continue after the last request, until the call ends or the server shuts down. */
async function serveFrames(
  backend: Backend,
  frames: StreamCall,
  call: Call,
  { encoder, streams }: { readonly encoder: BatchEncoder; readonly streams: WatchStreams },
): Promise<void> {
  const watches = new WatchStream(backend, call, new FramedOutlet(frames, encoder), streams);
  try {
    await backend.availability.abortable(call.signal, async (over) => {
      await watches.read(frames.requests<WatchRequest>());
      await abortable(new Promise(() => {}), over);
    });
  } finally {
    await watches.close();
  }
}

interface RunningWatch {
  readonly id: number;
  readonly watch: ListenableWatch;
  /** The store of the watch. */
  readonly view: ServiceKv;
  readonly range: KeyRange;
  readonly fragment: boolean;
  readonly notify: boolean;
  /** Estimated memory. */
  readonly bytes: number;
  /** All events up to this revision have been sent. */
  sentRevision: Revision;
}

/** The open streams of a server. */
class WatchStreams {
  readonly open = new Set<WatchStream>();
  readonly #scheduler: Scheduler;

  constructor(backend: Backend) {
    this.#scheduler = backend.scheduler;
    backend.access.onChange(() => this.#recheck());
  }

  /** Rechecks all streams in one task. With a turn for each, thousands of streams would delay a change for minutes. */
  async #recheck(): Promise<void> {
    const streams = [...this.open];
    if (streams.length === 0) return;
    for (const one of streams) one.pauseForRecheck();
    function* steps(): Generator<void, void> {
      for (const one of streams) yield* one.recheck();
    }
    await this.#scheduler.run(steps(), { group: '', member: this }, () => false);
  }
}

/** A class, because a getter in an object literal is slow, and each event of each watch calls it. */
class Listener implements WatchListener {
  readonly #stream: WatchStream;
  readonly #running: RunningWatch;

  constructor(stream: WatchStream, running: RunningWatch) {
    this.#stream = stream;
    this.#running = running;
  }

  get full(): boolean {
    return this.#stream.full;
  }

  onBatch(batch: WatchBatch): void {
    this.#stream.deliver(this.#running, batch);
  }

  onError(error: HoldfastError): void {
    this.#stream.cancelFailed(this.#running, error);
  }
}

class WatchStream {
  readonly #backend: Backend;
  readonly #call: Call;
  readonly #outlet: WatchOutlet;
  readonly #running = new IdMap<number, RunningWatch>();
  #nextId = 0;
  readonly #streams: WatchStreams;
  /** Revision of the store when the client requested progress. */
  #progressRevision: Revision | undefined;
  /** The newest revision with which events were sent. */
  #eventRevision: Revision = 0;
  /** The watches that were asked for progress and have not reached that revision. */
  readonly #behind = new Set<RunningWatch>();
  /** Some watches may not have been asked yet. */
  #isAsking = false;
  /** Index of the last resumed watch. The next one starts after it, so that none is always last. */
  #lastResumed = 0;
  /** Resolves when the outlet has room again. Requests wait for it. */
  #room: Deferred<void> | undefined;
  /**
   * The number of permission rechecks in progress after changes to users or roles. Watches don't
   * deliver events until they finish.
   */
  #rechecks = 0;
  #closed = false;

  constructor(backend: Backend, call: Call, outlet: WatchOutlet, streams: WatchStreams) {
    this.#streams = streams;
    this.#backend = backend;
    this.#call = call;
    this.#outlet = outlet;
    outlet.onRoom = () => this.#resume();
    streams.open.add(this);
  }

  /**
   * Runs until the client has no more requests or the call ends. Requests wait while the outlet is
   * full, because each of them gets a response.
   */
  async read(requests: AsyncIterable<WatchRequest>): Promise<void> {
    for await (const request of requests) {
      while (this.#outlet.full && !this.#closed) {
        this.#room ??= deferred();
        await this.#room.promise;
      }
      if (this.#closed) return;
      if (request.createRequest) await this.#create(request.createRequest);
      else if (request.cancelRequest) this.#cancel(request.cancelRequest.watchId);
      else if (request.progressRequest) await this.#requestProgress();
    }
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#streams.open.delete(this);
    const running = [...this.#running.values()];
    this.#running.clear();
    this.#room?.resolve();
    const { scheduler } = this.#backend;
    for (const { watch } of running) {
      await watch.close();
      if (scheduler.isOverdue()) await scheduler.turn(this.#call.queueKey);
    }
  }

  async #create(request: WatchCreateRequest): Promise<void> {
    const refused = this.#reasonToRefuse(request);
    if (refused !== undefined) return this.#refuse(refused);
    const { key, rangeEnd, fragment, progressNotify: notify } = request;
    const range = watchToModel(request);
    const bytes = WATCH_BYTES + KEY_COPIES * (key.length + rangeEnd.length);
    const hasRoom = this.#call.countBytesUntilEnd(bytes);
    const view = this.#backend.view(this.#call);
    let watch: ListenableWatch | undefined;
    let header: Header;
    try {
      if (!hasRoom) throw rpcError('tooManyRequests');
      await this.#backend.leaseAccess.loadLeaseOwners(this.#call, [{ right: 'read', range }]);
      ({ watch, header } = await this.#open(view, range));
      // Authorize again, because `recheck` does not see this watch until it is in `#running`.
      this.#authorize(view, range);
    } catch (error) {
      this.#call.countBytesUntilEnd(-bytes);
      void watch?.close();
      return this.#refuse(reasonOf(error));
    }
    if (this.#closed) return watch.close();
    const id = this.#idFor(request);
    const running: RunningWatch = {
      id,
      watch,
      view,
      range,
      fragment,
      notify,
      bytes,
      sentRevision: 0,
    };
    this.#running.set(id, running);
    this.#send({ header: this.#backend.header(header), watchId: id, created: true });
    watch.listen(new Listener(this, running));
    this.#askForProgress(running);
  }

  #open(view: ServiceKv, range: WatchRange): Promise<{ watch: ListenableWatch; header: Header }> {
    const { signal, queueKey } = this.#call;
    return this.#backend.admission.cheap(this.#call, async () => {
      this.#authorize(view, range);
      // Omit the signal, which would end all watches of the stream in one turn of the event loop. `close` ends them.
      const watch = supportListener(view.watch(range, { group: queueKey.group }));
      try {
        return { watch, header: await abortable(watch.created, signal) };
      } catch (error) {
        void watch.close();
        throw error;
      }
    });
  }

  get full(): boolean {
    return this.#rechecks > 0 || this.#outlet.full;
  }

  #reasonToRefuse({
    watchId,
    startRevision,
    key,
    rangeEnd,
  }: WatchCreateRequest): string | undefined {
    if (startRevision < 0) return 'etcdserver: mvcc: required revision has been compacted';
    // Decoding rounds larger ids to `MAX_SAFE_INTEGER`, so that id is refused, too.
    if (Math.abs(watchId) >= Number.MAX_SAFE_INTEGER) return 'The watch ID must be below 2^53 - 1.';
    if (watchId !== 0 && this.#running.has(watchId)) {
      return 'mvcc: duplicate watch ID provided on the WatchStream';
    }
    const empty =
      rangeEnd.length > 0 &&
      !(rangeEnd.length === 1 && rangeEnd[0] === 0) &&
      Buffer.compare(key, rangeEnd) >= 0;
    return empty ? 'mvcc: watcher range is empty' : undefined;
  }

  #refuse(cancelReason: string): void {
    const header = this.#backend.header({ revision: 0, epochNumber: 0 });
    this.#send({ header, watchId: REFUSED_ID, created: true, canceled: true, cancelReason });
  }

  #idFor({ watchId }: WatchCreateRequest): number {
    if (watchId !== 0) return watchId;
    while (this.#running.has(this.#nextId)) this.#nextId++;
    return this.#nextId++;
  }

  #resume(): void {
    this.#room?.resolve();
    this.#room = undefined;
    const running = [...this.#running.values()];
    for (let i = 0; i < running.length && !this.#outlet.full; i++) {
      this.#lastResumed = (this.#lastResumed + 1) % running.length;
      running[this.#lastResumed]!.watch.resume();
    }
  }

  deliver(running: RunningWatch, batch: WatchBatch): void {
    if (this.#closed) return;
    const isProgressDue = this.#progressRevision !== undefined;
    running.sentRevision = batch.header.revision;
    if (batch.events.length > 0) {
      this.#eventRevision = Math.max(this.#eventRevision, batch.header.revision);
      this.#outlet.sendEvents(running, batch);
    } else if (running.notify && !isProgressDue) this.#send(this.#message(running, batch.header));
    if (isProgressDue && this.#hasReached(running) && this.#behind.delete(running)) {
      this.#sendProgress();
    }
  }

  #message(running: RunningWatch, header: Header): WatchResponseInit {
    return { header: this.#backend.header(header), watchId: running.id };
  }

  /** Tells the client that a watch has failed, and why. The other watches continue. */
  cancelFailed(running: RunningWatch, error: unknown): void {
    if (!this.#remove(running)) return;
    const { compactRevision } = HoldfastError.is(error, 'compacted') ? error.details : {};
    this.#send({
      header: this.#backend.header({ revision: 0, epochNumber: 0 }),
      watchId: running.id,
      canceled: true,
      compactRevision,
      cancelReason: compactRevision === undefined ? reasonOf(error) : statusOf(error).message,
    });
    this.#sendProgress();
  }

  #cancel(id: number): void {
    const running = this.#running.get(id);
    if (!running) return;
    this.#stop(running);
    const header = this.#backend.header({ revision: running.sentRevision, epochNumber: 0 });
    this.#send({ header, watchId: id, canceled: true });
  }

  #remove(running: RunningWatch): boolean {
    if (!this.#running.delete(running.id)) return false;
    this.#behind.delete(running);
    this.#call.countBytesUntilEnd(-running.bytes);
    return true;
  }

  #stop(running: RunningWatch): void {
    this.#remove(running);
    void running.watch.close();
    this.#sendProgress();
  }

  async #requestProgress(): Promise<void> {
    // Ignore callers without a login: if the store is remote, each progress request causes a call to it.
    if (!this.#backend.authorizer.isLoggedIn(this.#call.identity)) return;
    const { header } = await abortable(this.#backend.kvCalls.status(), this.#call.signal);
    // The response to an earlier request answers this one, too.
    if (this.#progressRevision === header.revision) return;
    this.#progressRevision = header.revision;
    this.#isAsking = true;
    const isOver = (): boolean => this.#closed;
    const { queueKey } = this.#call;
    await this.#backend.scheduler.run(
      this.#askAllForProgress(),
      queueKey,
      isOver,
      endOf(this.#call),
    );
    this.#isAsking = false;
    this.#sendProgress();
  }

  /** Also covers watches that are created during the iteration. */
  *#askAllForProgress(): Generator<void, void> {
    for (const running of this.#running.values()) yield this.#askForProgress(running);
  }

  #askForProgress(running: RunningWatch): void {
    if (this.#hasReached(running)) return;
    this.#behind.add(running);
    running.watch.requestProgress();
  }

  #hasReached({ sentRevision }: RunningWatch): boolean {
    return this.#progressRevision === undefined || sentRevision >= this.#progressRevision;
  }

  /** Sends one progress response for the whole stream, when all its watches have reached it. */
  #sendProgress(): void {
    const revision = this.#progressRevision;
    if (revision === undefined || this.#isAsking) return;
    if (this.#behind.size > 0) return;
    this.#progressRevision = undefined;
    // Drop the request. If it were kept for a later watch, its revision would be older than that watch's events.
    if (this.#running.size === 0) return;
    const { highestHeader } = this.#backend;
    if (this.#eventRevision <= revision) {
      this.#send({
        header: this.#backend.header({ ...highestHeader, revision }),
        watchId: REFUSED_ID,
      });
      return;
    }
    // Newer events were sent already, so report the progress of each watch separately. Clients resume all watches from
    // the revision of a stream-wide response, and would get the newer events again.
    const steps = this.#sendProgressOfEach(revision, highestHeader);
    const isOver = (): boolean => this.#closed;
    void this.#backend.scheduler.run(steps, this.#call.queueKey, isOver, endOf(this.#call));
  }

  *#sendProgressOfEach(reached: Revision, header: Header): Generator<void, void> {
    for (const running of this.#running.values()) {
      const revision = running.sentRevision;
      if (revision >= reached) yield this.#send(this.#message(running, { ...header, revision }));
    }
  }

  /** Stops all events until the steps of `recheck` have run. */
  pauseForRecheck(): void {
    this.#rechecks++;
  }

  /** Ends the watches that a change of users or roles no longer permits. */
  *recheck(): Generator<void, void> {
    // Iterate over a copy, or a client that keeps creating watches would never let the check end. New watches are
    // authorized already.
    for (const running of [...this.#running.values()]) {
      yield;
      if (this.#running.get(running.id) !== running || this.#mayRead(running)) continue;
      this.#stop(running);
      this.#send({
        header: this.#backend.header({ revision: 0, epochNumber: 0 }),
        watchId: running.id,
        canceled: true,
        cancelReason: 'etcdserver: permission denied',
      });
    }
    if (--this.#rechecks === 0) this.#resume();
    yield;
  }

  #authorize(view: ServiceKv, range: KeyRange): void {
    this.#backend.authorizeAgain(this.#call, view, [{ right: 'read', range }]);
  }

  #mayRead({ view, range }: RunningWatch): boolean {
    return this.#backend.isStillAuthorized(this.#call, view, [{ right: 'read', range }]);
  }

  #send(message: WatchResponseInit): void {
    if (!this.#closed) this.#outlet.send(message);
  }
}

const CODE_NAMES: Readonly<Record<number, string>> = {
  3: 'InvalidArgument',
  7: 'PermissionDenied',
  8: 'ResourceExhausted',
  16: 'Unauthenticated',
};

/** Formats an error as Go's gRPC library does. Clients look for this text in a refused watch. */
function reasonOf(error: unknown): string {
  const { code, message } = statusOf(error);
  const name = CODE_NAMES[code];
  return name === undefined ? message : `rpc error: code = ${name} desc = ${message}`;
}
