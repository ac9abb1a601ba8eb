/**
 * A store for verrou. Its locks belong to an owner instead of a process, and expire unless they are extended. So each
 * lock is moved to an unrenewed session of its own, whose holder name contains the owner.
 */
import { E_LOCK_NOT_OWNED } from '@verrou/core';
import { waitAtMost } from '../base/clock.ts';
import type { Client } from '../client/client.ts';
import type { ClientContext } from '../client/context.ts';
import { withLimits } from '../client/limits.ts';
import { CONFIRMATION_MS } from '../client/session/requests.ts';
import { parseTtl, TTL_MS_MAX, type UnrenewedSession } from '../client/session/sessions.ts';
import { applyOnce } from '../client/write.ts';
import type { Claim, Hold } from '../engine/contract.ts';
import { checkName, checkText } from '../model/names.ts';
import { checkClient } from './check-client.ts';
import { escapeName } from './names.ts';

/** The `LockStore` of verrou. */
export interface VerrouStore {
  save(key: string, owner: string, ttlMs: number | null): Promise<boolean>;
  extend(key: string, owner: string, ttlMs: number): Promise<void>;
  delete(key: string, owner: string): Promise<void>;
  forceDelete(key: string): Promise<void>;
  exists(key: string): Promise<boolean>;
}

type Holder = Claim & Hold;

const OWNER_PREFIX = 'verrou:';
/** verrou cannot cancel a call, so each has a limit. */
const CALL_MS_MAX = 10_000;

/** Returns a value for the option `driver` of a store. A key names the same lock as in `hf.lock(key)`. */
export function holdfastStore(hf: Client): { factory(): VerrouStore } {
  checkClient(hf);
  const run = <T>(key: string, work: (call: StoreCall) => Promise<T>): Promise<T> =>
    withLimits(hf.context, { wait: CALL_MS_MAX }, (signal) => work(new StoreCall(hf, key, signal)));
  const store: VerrouStore = {
    save: (key, owner, ttlMs) => run(key, (call) => call.save(owner, ttlMs ?? TTL_MS_MAX)),
    extend: (key, owner, ttlMs) => run(key, (call) => call.extend(owner, ttlMs)),
    delete: (key, owner) => run(key, (call) => call.delete(owner)),
    forceDelete: (key) => run(key, (call) => call.forceDelete()),
    exists: (key) => run(key, async (call) => (await call.readHolders()).length > 0),
  };
  return { factory: () => store };
}

/** One call of the store, for one key. */
class StoreCall {
  readonly #hf: Client;
  readonly #context: ClientContext;
  readonly #name: string;
  readonly #signal: AbortSignal;

  constructor(hf: Client, key: string, signal: AbortSignal) {
    this.#hf = hf;
    this.#context = hf.context;
    this.#name = checkName(escapeName(key), hf.context.namespace);
    this.#signal = signal;
  }

  async save(owner: string, ttlMs: number): Promise<boolean> {
    const grant = await this.#hf.lock(this.#name).tryAcquire();
    if (!grant) return false;
    let session: UnrenewedSession | undefined;
    try {
      session = await this.#openSession(owner, ttlMs);
      return await this.#move(grant.claim.holds[0]!, session);
    } catch (error) {
      // The move may have been applied, but the caller will never release the lock.
      if (session) void this.#context.sessions.endUnrenewed(session);
      throw error;
    } finally {
      // After the move, this release only lets the engine forget the old claim.
      void grant.release();
    }
  }

  /** After an error both sessions stay, because the caller still relies on the lock, and either may have it. */
  async extend(owner: string, ttlMs: number): Promise<void> {
    const move = async (hold: Hold) => this.#move(hold, await this.#openSession(owner, ttlMs));
    if (!(await this.#change(await this.#findOwned(owner), move))) throw new E_LOCK_NOT_OWNED();
  }

  async delete(owner: string): Promise<void> {
    if (!(await this.#break(await this.#findOwned(owner), ''))) throw new E_LOCK_NOT_OWNED();
  }

  async forceDelete(): Promise<void> {
    const note = `forced release by ${this.#context.identity.holder}, through verrou`;
    await Promise.all((await this.readHolders()).map((holder) => this.#break(holder, note)));
  }

  async readHolders(): Promise<Holder[]> {
    const { reader, namespace } = this.#context;
    const { name, holders } = await reader.queue(namespace + this.#name, this.#signal);
    return holders.map((holder) => ({ ...holder, name }));
  }

  async #findOwned(owner: string): Promise<Holder> {
    const [first] = await this.readHolders();
    if (first?.holder !== OWNER_PREFIX + owner) throw new E_LOCK_NOT_OWNED();
    return first;
  }

  /** Moves or ends a hold, and ends the session that it leaves. Follows the hold if another call has extended it. */
  async #change(from: Holder, apply: (hold: Hold) => Promise<boolean>): Promise<boolean> {
    const { name, token, generation, holder, session: id } = from;
    if (await apply({ name, token, generation })) {
      const { clock, sessions } = this.#context;
      // The wait is short, because the TTL of an extension is already running.
      if (holder?.startsWith(OWNER_PREFIX))
        await waitAtMost(clock, CONFIRMATION_MS, sessions.endUnrenewed({ id, ttlMs: CALL_MS_MAX }));
      return true;
    }
    const [next] = await this.readHolders();
    return next?.token === token && next.generation > generation && this.#change(next, apply);
  }

  #break(holder: Holder, note: string): Promise<boolean> {
    return this.#change(holder, async (hold) => {
      const { type } = await applyOnce(this.#context, { type: 'break', hold, note }, this.#signal);
      return type === 'done';
    });
  }

  async #move(hold: Hold, session: UnrenewedSession): Promise<boolean> {
    const { type } = await session.send({ type: 'move', id: 1, hold }, this.#signal);
    if (type !== 'done') void this.#context.sessions.endUnrenewed(session);
    return type === 'done';
  }

  #openSession(owner: string, ttlMs: number): Promise<UnrenewedSession> {
    const { sessions, identity } = this.#context;
    const by = { ...identity, holder: OWNER_PREFIX + checkText(owner, 'owner') };
    return sessions.openUnrenewed(parseTtl(`${ttlMs}ms`), this.#signal, by);
  }
}
