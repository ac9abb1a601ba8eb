/**
 * Tells other processes about new jobs, results, and cancellations. A notification only speeds things up, because polling finds everything too.
 * It's always sent after the commit, since PostgreSQL commits the transactions that contain a `NOTIFY` one at a time.
 */
import { Loop } from '../loop.ts';
import { notify } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';

const TOPICS = ['waiting', 'delayed', 'flagged', 'result', 'aborted'] as const;
export type Topic = (typeof TOPICS)[number];

/** The first notification goes out right away. Those that follow within this time are sent together. */
const PAUSE_MS = 25;
/** There's no point in waiting longer, because other processes will have polled by then. */
const SEND_MS_MAX = 1_000;

export class Notifications {
  readonly #tables: Tables;
  readonly #loop: Loop;
  readonly #messages = new Set<string>();
  #quietUntilMs = -Infinity;

  constructor(tables: Tables) {
    this.#tables = tables;
    this.#loop = new Loop(tables, 'notify other processes', () => this.#sendAll());
  }

  send(name: string, topic: Topic): void {
    const { host, namespace } = this.#tables;
    // A serverless function could be frozen in the middle of sending.
    if (!host.requireStore().canNotify || host.isServerless) return;
    this.#messages.add(JSON.stringify([namespace, name, topic]));
    this.#loop.wake(this.#quietUntilMs - host.clock.now());
  }

  /** Resolves when every notification has been sent or has failed. */
  flush(): Promise<void> {
    return this.#loop.runOnce();
  }

  /** Returns `undefined` for a message from another namespace. Any database user can send one, so it may also be malformed. */
  parse(message: string): { readonly name: string; readonly topic: Topic } | undefined {
    try {
      const [namespace, name, topic] = JSON.parse(message);
      const isOurs = namespace === this.#tables.namespace && typeof name === 'string';
      return isOurs && TOPICS.includes(topic) ? { name, topic } : undefined;
    } catch {
      return undefined;
    }
  }

  async #sendAll(): Promise<undefined> {
    if (this.#messages.size === 0) return;
    const { clock } = this.#tables.host;
    const statements = [...this.#messages].map(notify);
    this.#messages.clear();
    this.#quietUntilMs = clock.now() + PAUSE_MS;
    await this.#tables.send(statements, { via: 'pool', waitMs: SEND_MS_MAX }).catch(() => {});
  }
}
