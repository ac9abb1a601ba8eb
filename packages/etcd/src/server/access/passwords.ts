/**
 * Hashes passwords with salted scrypt.
 *
 * Hashing runs on a dedicated thread. libuv's thread pool also syncs the store's files, so a burst
 * of logins there would delay every durable write. For an unknown user, the thread sleeps for as
 * long as a hash usually takes, so that timing doesn't reveal which users exist.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { Worker } from 'node:worker_threads';
import { HoldfastError } from 'holdfast';
import { type Deferred, deferred } from 'holdfast/internal';

/** Low, because scripts for etcd often use short passwords. `passwordLengthMin` raises it. */
export const PASSWORD_LENGTH_MIN = 1;
/** Limits the hashing time that a client can cause. */
export const PASSWORD_LENGTH_MAX = 1_024;
/** The parameter N of scrypt for new hashes. Each hash contains its own, so this can be raised. */
export const PASSWORD_COST = 16_384;
/** Hashes that may wait for the thread. Further logins are refused. */
const WAITING_MAX = 1_000;

/** With more verified passwords than this, all are forgotten. */
const VERIFIED_MAX = 10_000;
/** The longest sleep for a user that does not exist. */
const SLEEP_MS_MAX = 1_000;

/**
 * The thread's code. It is plain JavaScript in a string, so that it works both from the sources and from a build. For
 * an unknown user it sleeps for the median time of the last three hashes, because a single measurement may include a
 * pause of the whole process.
 */
const HASHER = `
const { scryptSync } = require('node:crypto');
const { parentPort } = require('node:worker_threads');
const never = new Int32Array(new SharedArrayBuffer(4));
let times = [];
parentPort.on('message', ({ password, salt, cost, isUnknown }) => {
  if (isUnknown && times.length === 3) {
    Atomics.wait(never, 0, 0, Math.min(times.toSorted((a, b) => a - b)[1], ${SLEEP_MS_MAX}));
    return parentPort.postMessage(new Uint8Array(0));
  }
  const startMs = performance.now();
  const key = scryptSync(password, salt, 32, { N: cost, r: 8, p: 1 });
  times = [...times.slice(-2), performance.now() - startMs];
  parentPort.postMessage(key);
});
`;

interface HashRequest {
  readonly password: string;
  readonly salt: Uint8Array;
  readonly cost: number;
  /** The user does not exist, so the thread may sleep instead of computing a hash. */
  readonly isUnknown?: boolean;
}

export class PasswordHasher {
  readonly #cost: number;
  #worker: Worker | undefined;
  /** In the order in which the thread returns the hashes. */
  readonly #waiting: Deferred<Uint8Array>[] = [];
  /** Digests of right passwords. Hundreds of replicas log in together, and would time out waiting for a hash each. */
  readonly #verified = new Set<string>();
  readonly #digestKey = randomBytes(32);

  constructor(cost: number = PASSWORD_COST) {
    this.#cost = cost;
  }

  async hash(password: string): Promise<string> {
    const salt = randomBytes(16);
    const cost = this.#cost;
    const key = Buffer.from(await this.#derive({ password, salt, cost }));
    return `scrypt$${salt.toString('base64')}$${key.toString('base64')}$${cost}`;
  }

  /** Without a hash, returns false after the time that a wrong password takes. */
  async matches(password: string, hash: string | undefined): Promise<boolean> {
    if (hash === undefined) {
      await this.#derive({ password, salt: randomBytes(16), cost: this.#cost, isUnknown: true });
      return false;
    }
    const digest = createHmac('sha256', this.#digestKey)
      .update(`${hash} ${password}`)
      .digest('hex');
    if (this.#verified.has(digest)) return true;
    const [, salt = '', key = '', cost] = hash.split('$');
    const expected = Buffer.from(key, 'base64');
    const request = { password, salt: Buffer.from(salt, 'base64'), cost: Number(cost) };
    const actual = await this.#derive(request);
    // scrypt pads a short password with zero bytes, so it cannot tell `secret` from `secret\0`.
    if (password.endsWith('\0')) return false;
    if (expected.length !== actual.length || !timingSafeEqual(expected, actual)) return false;
    if (this.#verified.size >= VERIFIED_MAX) this.#verified.clear();
    this.#verified.add(digest);
    return true;
  }

  async close(): Promise<void> {
    const worker = this.#worker;
    this.#rejectAll(new HoldfastError('closed', 'The server is shutting down.'));
    await worker?.terminate();
  }

  #derive(request: HashRequest): Promise<Uint8Array> {
    if (this.#waiting.length >= WAITING_MAX) {
      throw new HoldfastError(
        'resource-exhausted',
        'Too many logins are in progress. Try again later.',
      );
    }
    const waiting = deferred<Uint8Array>();
    this.#waiting.push(waiting);
    this.#worker ??= this.#startWorker();
    this.#worker.postMessage(request);
    return waiting.promise;
  }

  #startWorker(): Worker {
    // Without `execArgv`, because module loaders would make this thread wait for the main thread.
    const worker = new Worker(HASHER, { eval: true, execArgv: [] });
    worker.unref();
    worker.on('message', (key: Uint8Array) => this.#waiting.shift()?.resolve(key));
    worker.on('error', (cause) => {
      if (worker !== this.#worker) return;
      this.#rejectAll(
        new HoldfastError('internal', 'The password hashing thread failed.', { cause }),
      );
    });
    return worker;
  }

  #rejectAll(error: HoldfastError): void {
    this.#worker = undefined;
    for (const { promise, reject } of this.#waiting.splice(0)) {
      promise.catch(() => {});
      reject(error);
    }
  }
}
