/**
 * Stores all users and roles in a single record, under a key that clients can't access. Servers
 * that share a store stay in sync by updating the record with compare-and-set and watching it for
 * changes.
 *
 * When etcd is full, it only accepts deletes. To make it possible to remove a user even then, each
 * user also has an empty marker key after the record, and a user without a marker counts as
 * deleted.
 */

import { HoldfastError } from 'holdfast';
import { type Bytes, concatBytes, equalBytes, text, toHex, utf8 } from 'holdfast/internal';
import type { Kv } from '../../kv/contract.ts';
import { TOKEN_KEYS_KEY } from '../../kv/model/own-keys.ts';
import type { KeyRange } from '../../kv/model/range.ts';
import type {
  Compare,
  Header,
  Operation,
  RangeResult,
  TxnRequest,
} from '../../kv/model/transaction.ts';
import type { Permission } from './permission.ts';
import { type AccessState, NO_ACCESS_CONTROL, type Role, type User } from './users.ts';

/** Ends earlier logins when access control is turned on; see `StoredAuthTokens`. */
const DELETE_TOKEN_KEYS = { type: 'delete', key: TOKEN_KEYS_KEY } as const;
/** Attempts while other servers change users or roles at the same time. */
const CHANGE_ATTEMPTS = 16;

type Listener = (state: AccessState) => Promise<void> | void;

export class AccessStore {
  readonly #kv: Kv;
  readonly #key: Bytes;
  /** Each change replaces this object, so comparing references detects a change. */
  #state: AccessState = NO_ACCESS_CONTROL;
  #modRevision = 0;
  /** The record and the markers. */
  readonly #range: KeyRange;
  /** Identifies the stored keys from which `#state` was last read. */
  #version = '';
  /** The users that have a marker. */
  #marked: ReadonlySet<string> = new Set();
  readonly #listeners = new Set<Listener>();
  #settled: Promise<void> = Promise.resolve();

  static async open(kv: Kv, key: Bytes): Promise<AccessStore> {
    const store = new AccessStore(kv, key);
    await store.reload();
    return store;
  }

  private constructor(kv: Kv, key: Bytes) {
    this.#kv = kv;
    this.#key = key;
    this.#range = { key, end: concatBytes(key, utf8('0')) };
  }

  get state(): AccessState {
    return this.#state;
  }

  /** Holds as long as the stored record is the one that `state` came from. */
  get unchanged(): Compare {
    return { key: this.#key, target: 'mod', result: '=', value: this.#modRevision };
  }

  /**
   * Calls `listener` after each change. `settled` waits for it. Returns a function that removes the
   * listener.
   */
  onChange(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Resolves when the listeners have handled all changes so far. Await it before confirming a change to the client, but
   * not while holding a queue.
   */
  async settled(): Promise<void> {
    await this.#settled;
  }

  /** Like `commit`, and waits for the listeners. */
  async change(transition: (state: AccessState) => AccessState): Promise<void> {
    await this.commit(transition);
    await this.settled();
  }

  /** Stores the result of `transition`, which is called again for each attempt. If it throws, nothing is stored. */
  async commit(transition: (state: AccessState) => AccessState): Promise<void> {
    // Reload first. If `transition` changes nothing or throws, no transaction runs that would detect a stale record.
    await this.reload();
    for (let attempt = 0; attempt < CHANGE_ATTEMPTS; attempt++) {
      const state = this.#state;
      const next = transition(state);
      if (next === state) return;
      const { operations, unmarked } = this.#markersFor(next);
      const request: TxnRequest = {
        compare: [this.unchanged],
        success: [
          { type: 'put', key: this.#key, value: encode(next, unmarked) },
          ...operations,
          ...(next.enabled && !state.enabled ? [DELETE_TOKEN_KEYS] : []),
        ],
      };
      const { succeeded, header } = await this.#kv.txn(request).catch(explainSize);
      if (succeeded) {
        // If the state was replaced, a reload has already read this change, and perhaps later ones.
        if (this.#state !== state) return;
        // A restore may bring back the version from before this change.
        this.#version = '';
        return this.#adopt(next, header.revision);
      }
      await this.reload();
    }
    throw new HoldfastError(
      'conflict',
      'The update failed because other servers keep changing users and roles. Try again.',
    );
  }

  /** Deletes a user without a put, for a store that is full. Returns false if the user has no marker. */
  async deleteMarker(name: string): Promise<boolean> {
    await this.#kv.txn({ success: [{ type: 'delete', key: this.#markerKey(name) }] });
    await this.reload();
    return !this.#state.users.has(name);
  }

  /** Markers that do not fit into one transaction are written with later changes. */
  #markersFor({ users }: AccessState): { operations: Operation[]; unmarked: string[] } {
    const room = Math.max(0, this.#kv.capabilities.operationsMax - 2);
    const added = [...users.keys()].filter((name) => !this.#marked.has(name));
    const deleted = [...this.#marked].filter((name) => !users.has(name));
    const operations = [
      ...added.map((name): Operation => ({ type: 'put', key: this.#markerKey(name) })),
      ...deleted.map((name): Operation => ({ type: 'delete', key: this.#markerKey(name) })),
    ];
    return { operations: operations.slice(0, room), unmarked: added.slice(room) };
  }

  #markerKey(name: string): Bytes {
    return concatBytes(this.#key, utf8(`/${name}`));
  }

  /** Reloads only if the stored keys have changed. Returns the revision up to which `state` has all changes. */
  async refresh(signal: AbortSignal): Promise<Header> {
    const first = await this.#kv.range({ ...this.#range, limit: 1, keysOnly: true }, { signal });
    if (versionOf(first) !== this.#version) await this.reload();
    return first.header;
  }

  /**
   * Rereads the record. We can't use its revision to tell whether it's newer, because revisions go
   * backward when the store is restored from a backup. Instead, we only use the result if no other
   * version was adopted during the read.
   */
  async reload(): Promise<void> {
    for (;;) {
      const state = this.#state;
      const stored = await this.#kv.range(this.#range);
      if (this.#state === state) return this.#adoptStored(stored);
    }
  }

  /** Follows the changes of other servers until the signal aborts. Throws if the watch fails. */
  async follow(signal: AbortSignal): Promise<void> {
    await using watch = this.#kv.watch(this.#range, { signal });
    await watch.created;
    await this.reload();
    for await (const batch of watch) if (batch.events.length > 0) await this.reload();
  }

  /**
   * The record can be missing after a restore of a backup that predates the first user. Then the users in memory
   * remain, and the next change stores them again: lost data must not give all clients access.
   */
  #adoptStored(stored: RangeResult): void {
    const record = stored.kvs.find(({ key }) => equalBytes(key, this.#key));
    const markers = stored.kvs.filter((kv) => kv !== record);
    this.#marked = new Set(markers.map(({ key }) => text(key).slice(this.#key.length + 1)));
    const state = record ? decode(record.value, this.#marked) : this.#state;
    this.#version = versionOf(stored);
    this.#modRevision = record?.modRevision ?? 0;
    if (!equalBytes(encode(state), encode(this.#state))) this.#adopt(state, this.#modRevision);
  }

  #adopt(state: AccessState, modRevision: number): void {
    this.#state = state;
    this.#modRevision = modRevision;
    // Call all listeners synchronously, so that no event reaches a watch that has lost its permission.
    const handled = [...this.#listeners].map((listener) => listener(state));
    // Discard the results, because each would keep all earlier results in memory.
    this.#settled = Promise.allSettled([this.#settled, ...handled]).then(() => {});
  }
}

/** Each change rewrites the record, which is the first key, or deletes a marker. */
function versionOf({ header, kvs, count }: RangeResult): string {
  return `${header.epochNumber} ${kvs[0]?.modRevision} ${count}`;
}

/** Explains `request-too-large`: the client's request is short, and it is the record of all users that is too large. */
function explainSize(error: unknown): never {
  if (!HoldfastError.is(error, 'request-too-large')) throw error;
  throw new HoldfastError(
    'resource-exhausted',
    'The users and roles no longer fit into one request to the store. Delete some, or start the server with a higher --request-bytes.',
    { cause: error },
  );
}

interface StoredRole {
  readonly name: string;
  /** The keys are hexadecimal. */
  readonly permissions: readonly {
    readonly type: Permission['type'];
    readonly key: string;
    readonly end?: string | undefined;
  }[];
}

interface StoredAccess {
  readonly enabled: boolean;
  readonly revision: number;
  readonly users: readonly User[];
  /** The users whose markers are not written yet. */
  readonly unmarked: readonly string[];
  readonly roles: readonly StoredRole[];
}

function encode(
  { enabled, revision, users, roles }: AccessState,
  unmarked: readonly string[] = [],
): Bytes {
  const storedRoles = [...roles.values()].map(
    ({ name, permissions }): StoredRole => ({
      name,
      permissions: permissions.map(({ type, key, end }) => ({
        type,
        key: toHex(key),
        end: end && toHex(end),
      })),
    }),
  );
  const stored: StoredAccess = {
    enabled,
    revision,
    users: [...users.values()],
    unmarked,
    roles: storedRoles,
  };
  return utf8(JSON.stringify(stored));
}

function decode(bytes: Bytes, marked: ReadonlySet<string>): AccessState {
  try {
    const { enabled, revision, users, unmarked, roles } = JSON.parse(text(bytes)) as StoredAccess;
    if (typeof enabled !== 'boolean' || !Number.isSafeInteger(revision)) {
      throw new TypeError('not a record of users and roles');
    }
    const existing = new Set([...marked, ...unmarked]);
    return {
      enabled,
      revision,
      users: new Map(
        users.filter(({ name }) => existing.has(name)).map((user) => [user.name, user]),
      ),
      roles: new Map(roles.map((role) => [role.name, decodeRole(role)])),
    };
  } catch (cause) {
    throw new HoldfastError('corrupt', 'The stored record of users and roles is corrupt.', {
      cause,
    });
  }
}

function decodeRole({ name, permissions }: StoredRole): Role {
  const decoded = permissions.map(
    ({ type, key, end }): Permission => ({
      type,
      key: fromHex(key),
      ...(end ? { end: fromHex(end) } : {}),
    }),
  );
  return { name, permissions: decoded };
}

function fromHex(hex: string): Bytes {
  return Uint8Array.from(Buffer.from(hex, 'hex'));
}
