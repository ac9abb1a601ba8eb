/**
 * Slows down password guessing without locking users out.
 *
 * We count wrong passwords per user and network. After the first few, passwords are checked one at
 * a time, with a delay after each wrong one. That user's other logins from the same network have to
 * wait, but logins from other networks don't. A correct password doesn't reset the count, because a
 * program that logs in often would keep giving attackers free attempts.
 *
 * An attacker may share the user's address (a local process, for example) and guess continuously.
 * Connections that haven't sent a wrong password therefore go first, starting with the newest. The
 * real user waits for at most one delay, no matter how many connections are guessing.
 *
 * An attacker could still jump the queue by opening a new connection for every guess. To counter
 * that, logins that present one of the user's previous tokens, which an attacker doesn't have, get
 * a separate counter and queue.
 *
 * We rotate between networks, and between each network's connections, so that none of them can hold
 * up the others.
 */
import { createHash } from 'node:crypto';
import type { Clock } from 'holdfast';
import { abortable, type Deferred, deferred, inBackground, sleep } from 'holdfast/internal';
import { networkOf } from '../../wire/net/limits/network.ts';
import { HashQueue, type Login } from './hash-queue.ts';

/** Wrong passwords before the first pause, because people mistype. */
export const FREE_FAILURES = 5;
/** Clients of etcd often wait only 2 seconds for a login. */
export const PAUSE_MS = 1_000;
/** Limit for each of the two maps. The oldest entries are dropped. */
const ENTRIES_MAX = 10_000;

interface Waiting extends Deferred<void> {
  readonly connection: object;
}

interface Entry {
  failures: number;
  /** The number of logins that are being checked, or that are in the pause after a wrong password. */
  running: number;
  /** In FIFO order. */
  readonly waiting: Waiting[];
  /** Connections that have sent a wrong password. */
  readonly guessing: WeakSet<object>;
}

export interface Attempt extends Login {
  readonly isUser: boolean;
}

export class LoginThrottle {
  readonly #clock: Clock;
  readonly #hashes = new HashQueue();
  readonly #entriesMax: number;
  /**
   * Ordered oldest first. Unknown user names go in a separate map, so that an attacker can't evict
   * a real user's entry by trying thousands of names.
   */
  readonly #users = new Map<string, Entry>();
  readonly #unknownNames = new Map<string, Entry>();

  constructor(clock: Clock, entriesMax: number = ENTRIES_MAX) {
    this.#clock = inBackground(clock);
    this.#entriesMax = entriesMax;
  }

  /** Number of entries. */
  get size(): number {
    return this.#users.size + this.#unknownNames.size;
  }

  /**
   * Calls `matches` when the password may be checked, and returns its result. If the client leaves
   * while it waits, `matches` is not called.
   */
  async attempt(login: Attempt, matches: () => Promise<boolean>): Promise<boolean> {
    const { isUser, connection, signal } = login;
    signal.throwIfAborted();
    const key = keyOf(login);
    const entries = isUser ? this.#users : this.#unknownNames;
    const entry = this.#entryOf(entries, key);
    await enter(entry, login);
    let isPauseDue = false;
    try {
      signal.throwIfAborted();
      const right = await this.#hashes.run(login, matches);
      if (right) this.#hashes.succeeded(login);
      else {
        entry.guessing.add(connection);
        isPauseDue = ++entry.failures >= FREE_FAILURES;
      }
      return right;
    } finally {
      const leave = (): void => {
        entry.running--;
        resumeNext(entry);
        if (isIdle(entry) && entries.get(key) === entry) entries.delete(key);
      };
      if (isPauseDue) void sleep(this.#clock, PAUSE_MS).then(leave);
      else leave();
    }
  }

  #entryOf(entries: Map<string, Entry>, key: string): Entry {
    const entry = entries.get(key) ?? {
      failures: 0,
      running: 0,
      waiting: [],
      guessing: new WeakSet(),
    };
    entries.delete(key);
    entries.set(key, entry);
    for (const oldest of entries.keys()) {
      if (entries.size <= this.#entriesMax) break;
      entries.delete(oldest);
    }
    return entry;
  }
}

/** Resolves when the password may be checked. It counts as running from then on. */
async function enter(entry: Entry, { connection, signal }: Login): Promise<void> {
  const waiting = { ...deferred<void>(), connection };
  entry.waiting.push(waiting);
  resumeNext(entry);
  try {
    await abortable(waiting.promise, signal);
  } catch (error) {
    const at = entry.waiting.indexOf(waiting);
    // The login was resumed at the same moment and counts as running. The next step of `attempt` sees the abort.
    if (at < 0) return;
    entry.waiting.splice(at, 1);
    throw error;
  }
}

/** Resumes as many waiting logins as may run now. Each wrong password lowers the limit by one, down to 1. */
function resumeNext(entry: Entry): void {
  const { waiting, guessing } = entry;
  while (waiting.length > 0 && entry.running < Math.max(1, FREE_FAILURES - entry.failures)) {
    const fresh = waiting.findLastIndex(({ connection }) => !guessing.has(connection));
    const [next] = waiting.splice(Math.max(0, fresh), 1);
    entry.running++;
    next!.resolve();
  }
}

function isIdle({ failures, running, waiting }: Entry): boolean {
  return failures === 0 && running === 0 && waiting.length === 0;
}

/** The key is hashed, because clients can send long names. */
function keyOf({ name, address, hasEarlierToken = false }: Login): string {
  return createHash('sha256')
    .update(`${networkOf(address)} ${hasEarlierToken} ${name}`)
    .digest('base64');
}
