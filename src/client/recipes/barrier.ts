/** A barrier that one process closes and opens for all others. */
import { type Bytes, EMPTY } from '../../base/bytes.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Operation } from '../../kv/model/transaction.ts';
import { checkName, reservedKey } from '../../engine/etcd/keys.ts';
import { applyOnce } from '../apply-once.ts';
import { type ClientContext, withWaitOptions } from '../context.ts';
import { follow, type RangeUpdate } from '../follow.ts';
import type { Interruption, WaitOptions } from '../limits.ts';

type State = Extract<RangeUpdate, { type: 'state' }>;

export class Barrier {
  readonly #context: ClientContext;
  readonly #key: Bytes;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.#context = context;
    const { namespace } = context.authority;
    this.#key = reservedKey(namespace, 'barrier', checkName(name, namespace));
  }

  /** Closes the barrier. It stays closed until `release`, even if this process ends. */
  async hold(options?: WaitOptions): Promise<void> {
    await this.#write({ type: 'put', key: this.#key, value: EMPTY }, options);
  }

  /** Opens the barrier. All waiting calls continue. */
  async release(options?: WaitOptions): Promise<void> {
    await this.#write({ type: 'delete', key: this.#key }, options);
  }

  /** Waits while the barrier is closed. */
  wait(options: WaitOptions = {}): Promise<void> {
    return withWaitOptions(this.#context, options, (interruption) => this.#wait(interruption));
  }

  async #wait(interruption: Interruption): Promise<void> {
    const { authority } = this.#context;
    const range = { key: this.#key };
    const controller = new AbortController();
    const changes = follow(authority, range, controller.signal);
    let closed: State | undefined;
    try {
      for (;;) {
        const change = await interruption.race(changes.next());
        if (change.done) throw new HoldfastError('closed', 'the watch ended');
        if (wasOpen(change.value, closed)) return;
        if (change.value.type === 'state') closed = change.value;
        interruption.startWaiting({ reachable: true });
      }
    } catch (error) {
      if (!interruption.timedOut) throw error;
      // Distinguishes a closed barrier from an authority that does not answer.
      const { engine, clock } = authority;
      const read = (): Promise<unknown> =>
        interruption.waitForConfirmation(clock, engine.range(range));
      if (!closed && !(await read().catch(() => undefined))) throw error;
      throw new HoldfastError('deadline-exceeded', 'no opening of the barrier was seen in time');
    } finally {
      controller.abort();
      void changes.return().catch(() => {});
    }
  }

  /** Not repeated in a new session, because another process may have changed the barrier meanwhile. */
  async #write(operation: Operation, options?: WaitOptions): Promise<void> {
    await applyOnce(this.#context, { success: [operation] }, options);
  }
}

/** Whether the barrier was open at some time, even if it has been closed again. */
function wasOpen(change: RangeUpdate, closed: State | undefined): boolean {
  if (change.type !== 'state') return change.events.some(({ type }) => type === 'delete');
  const [kv] = change.kvs;
  if (!kv) return true;
  // The delete event may have been compacted. Within one era, a higher create revision shows that the key was deleted
  // in between.
  const isSameEra = closed?.header.era === change.header.era;
  return isSameEra && kv.createRevision > closed.kvs[0]!.createRevision;
}
