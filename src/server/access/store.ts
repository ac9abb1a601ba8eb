/**
 * Stores users and roles in one record of the engine, under a key that no client can access.
 * Changes use compare-and-set, and a watch follows them, so that all servers of an engine agree.
 */
import { type Bytes, equalBytes, text, toHex, utf8 } from '../../base/bytes.ts';
import type { Engine } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { TOKEN_KEYS_KEY } from '../../model/own-keys.ts';
import type { KeyValue, TxnRequest } from '../../model/transaction.ts';
import type { Permission } from './permission.ts';
import { type AccessState, NO_ACCESS_CONTROL, type Role, type User } from './users.ts';

/** Ends earlier logins when access control is turned on; see `StoredAuthTokens`. */
const DELETE_TOKEN_KEYS = { type: 'delete', key: TOKEN_KEYS_KEY } as const;
/** Attempts while other servers change users or roles at the same time. */
const CHANGE_ATTEMPTS = 16;

type Listener = (state: AccessState) => Promise<void> | void;

export class AccessStore {
  readonly #engine: Engine;
  readonly #key: Bytes;
  /** Each change replaces this object, so comparing references detects a change. */
  #state: AccessState = NO_ACCESS_CONTROL;
  #modRevision = 0;
  readonly #listeners = new Set<Listener>();
  #settled: Promise<void> = Promise.resolve();

  static async open(engine: Engine, key: Bytes): Promise<AccessStore> {
    const store = new AccessStore(engine, key);
    await store.reload();
    return store;
  }

  private constructor(engine: Engine, key: Bytes) {
    this.#engine = engine;
    this.#key = key;
  }

  get state(): AccessState {
    return this.#state;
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
      // Capture both before the next `await`, during which a reload may adopt changes of other servers.
      const [state, modRevision] = [this.#state, this.#modRevision];
      const next = transition(state);
      if (next === state) return;
      const unchanged = { target: 'mod', result: '=', value: modRevision } as const;
      const request: TxnRequest = {
        compare: [{ key: this.#key, ...unchanged }],
        success: [
          { type: 'put', key: this.#key, value: encode(next) },
          ...(next.enabled && !state.enabled ? [DELETE_TOKEN_KEYS] : []),
        ],
      };
      const { succeeded, header } = await this.#engine.txn(request).catch(explainSize);
      if (succeeded) {
        // If the state was replaced, a reload has already read this change, and perhaps later ones.
        if (this.#state === state) this.#adopt(next, header.revision);
        return;
      }
      await this.reload();
    }
    throw new HoldfastError('conflict', 'other servers keep changing users and roles; try again');
  }

  /**
   * Reads the record. Its revision does not show whether it is newer, because revisions go back when
   * the store is restored from a backup. So a read counts only if nothing was adopted meanwhile.
   */
  async reload(): Promise<void> {
    for (;;) {
      const state = this.#state;
      const { kvs } = await this.#engine.range({ key: this.#key });
      if (this.#state === state) return this.#adoptStored(kvs[0]);
    }
  }

  /** Follows the changes of other servers until the signal aborts. Throws if the watch fails. */
  async follow(signal: AbortSignal): Promise<void> {
    await using watch = this.#engine.watch({ key: this.#key }, { signal });
    await watch.created;
    await this.reload();
    for await (const batch of watch) if (batch.events.length > 0) await this.reload();
  }

  /**
   * The record can be missing after a restore of a backup that predates the first user. Then the users in memory
   * remain, and the next change stores them again: lost data must not give all clients access.
   */
  #adoptStored(stored: KeyValue | undefined): void {
    const isKnown = !stored || equalBytes(stored.value, encode(this.#state));
    if (isKnown) this.#modRevision = stored?.modRevision ?? 0;
    else this.#adopt(decode(stored.value), stored.modRevision);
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

/** Explains `request-too-large`: the client's request is short, and it is the record of all users that is too large. */
function explainSize(error: unknown): never {
  if (!HoldfastError.is(error, 'request-too-large')) throw error;
  throw new HoldfastError(
    'resource-exhausted',
    'all users and roles together must fit into one request to the store: delete some, or start the server with a higher --request-bytes',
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
  readonly roles: readonly StoredRole[];
}

function encode({ enabled, revision, users, roles }: AccessState): Bytes {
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
    roles: storedRoles,
  };
  return utf8(JSON.stringify(stored));
}

function decode(bytes: Bytes): AccessState {
  try {
    const { enabled, revision, users, roles } = JSON.parse(text(bytes)) as StoredAccess;
    if (typeof enabled !== 'boolean' || !Number.isSafeInteger(revision)) {
      throw new TypeError('not a record of users and roles');
    }
    return {
      enabled,
      revision,
      users: new Map(users.map((user) => [user.name, user])),
      roles: new Map(roles.map((role) => [role.name, decodeRole(role)])),
    };
  } catch (cause) {
    throw new HoldfastError('corrupt', 'the record of users and roles is damaged', { cause });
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
