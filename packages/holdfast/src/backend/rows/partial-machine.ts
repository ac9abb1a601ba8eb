/** Runs the reference state machine on just the rows that one request touches. */
import type { Token } from '../../model/token.ts';
import type { Identity, Notice, SessionId } from '../contract.ts';
import { type Event, Machine } from '../local/machine.ts';
import type { Place, RecordRow, Saved, SessionRow, Tables } from '../local/tables.ts';
import type { Draft } from './draft.ts';
import {
  epochOf,
  readDeadline,
  readMeta,
  readPlaces,
  type StoredPlace,
  type StoredSession,
  saveDeadline,
} from './state.ts';

interface Scope {
  /** The session that's making the changes. Reads don't need one. */
  readonly session?: StoredSession | undefined;
  readonly names?: readonly string[];
  /** The keys of the records that may change. */
  readonly keys?: readonly string[];
  /** New tokens will be higher than this one. */
  readonly lastToken?: Token;
}

/** Gives a state machine the locks and records in a scope, and saves its changes to a draft. */
export class PartialMachine implements Tables {
  readonly isFull: boolean;
  readonly machine: Machine;
  /** The new notices for the scope's session. */
  readonly notices: Notice[] = [];
  readonly #draft: Draft;
  readonly #session: StoredSession | undefined;
  readonly #queues: Map<string, StoredPlace[]>;
  readonly #changedNames = new Set<string>();

  constructor(draft: Draft, scope: Scope) {
    this.isFull = draft.snapshot.isFull;
    this.#draft = draft;
    this.#session = scope.session;
    this.#queues = new Map(
      Array.from(new Set(scope.names), (name) => [name, readPlaces(draft, name)]),
    );
    this.machine = new Machine(this, this.#load(scope), (event) => this.#onEvent(event));
  }

  /** Writes the queues that have changed. Call this once the machine is done. */
  saveQueues(): void {
    for (const name of this.#changedNames) {
      const places = this.#queues.get(name)!;
      this.#draft.set(`q${name}`, places.length > 0 ? places : null);
    }
  }

  /** The machine changes existing places directly, so we only have to add new ones. */
  savePlace(place: Place): void {
    this.#changedNames.add(place.name);
    const places = this.#queues.get(place.name)!;
    if (places.includes(place as StoredPlace)) return;
    const { by, requests } = this.#session!;
    places.push(Object.assign(place, { by }));
    requests[place.id] = [...(requests[place.id] ?? []), place.name];
  }

  deletePlace(place: Place): void {
    this.#changedNames.add(place.name);
    const others = this.#queues.get(place.name)!.filter((one) => one !== place);
    this.#queues.set(place.name, others);
    delete this.#session!.requests[place.id];
  }

  getRecord(key: string): RecordRow | undefined {
    return this.#draft.get(`r${key}`);
  }

  saveRecord(record: RecordRow): void {
    this.#draft.set(`r${record.key}`, record);
    this.#forgetKey(record.key);
    if (record.session) this.#session!.keys.push(record.key);
  }

  deleteRecord(key: string): void {
    this.#draft.set(`r${key}`, null);
    this.#forgetKey(key);
  }

  listRecords(): never {
    throw new Error("A partial state machine can't list records.");
  }

  // The functions in `sessions.ts` save the session and the counters themselves.
  saveSession(): void {}
  deleteSession(): void {}
  saveCounters(): void {}

  #load({ session, keys = [], lastToken = 0 }: Scope): Saved {
    const places = [...this.#queues.values()].flat();
    const ephemeral = keys.flatMap((key) => {
      const owner = this.getRecord(key)?.session;
      return owner === undefined ? [] : [{ session: owner, key }];
    });
    const sessions = new Map<SessionId, SessionRow>();
    for (const one of [...ephemeral, ...places]) sessions.set(one.session, createStandIn(one));
    if (session) sessions.set(session.id, session);
    const { backendId, epoch } = readMeta(this.#draft);
    const counters = { backendId, epoch, lastToken, lastSession: 0 };
    return { counters, sessions: [...sessions.values()], places, ephemeral };
  }

  #onEvent(event: Event): void {
    if (event.type !== 'notice') return;
    const { session, notice } = event;
    if (session === this.#session?.id) this.notices.push(notice);
    const deadline = notice.state === 'ended' && readDeadline(this.#draft, session);
    if (deadline) saveDeadline(this.#draft, session, { ...deadline, hasLostLocks: true });
  }

  #forgetKey(key: string): void {
    this.#session!.keys = this.#session!.keys.filter((one) => one !== key);
  }
}

/** Stands in for another session's row, of which the state machine only reads the epoch and the identity. */
function createStandIn({ session: id, by }: { session: SessionId; by?: Identity }): SessionRow {
  return { id, epoch: epochOf(id), by: by!, ttlMs: 0, life: 'ttl', number: 0, results: [] };
}
