/**
 * Limits how many console reads run at once. A mounted console shares the application's
 * connections, so unlimited reads would let one user with a script stall the application.
 */
import { abortable } from '../../base/abort.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Gap } from '../diagnosis/diagnose.ts';
import { readWithin, type Stores } from '../stores.ts';
import { type ConsoleCall, type Route, WAIT_MS } from './call.ts';

const RUNNING_MAX = 2;
/** How many reads can be queued. The Locks page needs room for one per visible row. */
const WAITING_MAX = 100;

const queues = new WeakMap<Stores, Record<Gap['store'], ReadQueue>>();

/**
 * Makes a read wait its turn. Each store has its own queue, so that an outage of one store doesn't
 * block reads from the other. Throws `resource-exhausted` if the queue is full or stays busy.
 */
export function queued<T>(store: Gap['store'], route: Route<T>): Route<T> {
  return (call) => {
    const { stores } = call;
    if (!queues.has(stores))
      queues.set(stores, { backend: new ReadQueue(), database: new ReadQueue() });
    return queues.get(stores)![store].run(call, route);
  };
}

class ReadQueue {
  #running = 0;
  /** Each function starts one waiting read. The oldest comes first. */
  readonly #waiting = new Set<() => void>();

  async run<T>(call: ConsoleCall, route: Route<T>): Promise<T> {
    if (this.#running < RUNNING_MAX) this.#running++;
    else await this.#waitForTurn(call);
    try {
      // A query can keep running after its caller hangs up, so the read keeps its turn until it's done.
      return await route({ ...call, signal: new AbortController().signal });
    } finally {
      this.#passTurn();
    }
  }

  async #waitForTurn({ stores, signal }: ConsoleCall): Promise<void> {
    if (this.#waiting.size >= WAITING_MAX) throw busyError();
    let start!: () => void;
    const turn = new Promise<void>((resolve) => {
      start = resolve;
    });
    this.#waiting.add(start);
    try {
      await readWithin(stores, WAIT_MS, () => abortable(turn, signal));
    } catch {
      // If our turn arrived just as we gave up, pass it on to the next read.
      if (!this.#waiting.delete(start)) this.#passTurn();
      throw busyError();
    }
  }

  #passTurn(): void {
    const [start] = this.#waiting;
    if (!start) {
      this.#running--;
      return;
    }
    this.#waiting.delete(start);
    start();
  }
}

function busyError(): HoldfastError {
  return new HoldfastError(
    'resource-exhausted',
    'The console is still waiting for earlier requests to finish. Try again in a moment.',
  );
}
