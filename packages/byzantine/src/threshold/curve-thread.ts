/**
 * Runs BLS12-381 operations in a worker thread, because one verification takes about 20 ms. Only
 * the worker loads `@noble/curves`, and not until the first operation.
 */
import { createRequire } from 'node:module';
import { Worker } from 'node:worker_threads';
import { HoldfastError } from 'holdfast';
import type { Bytes } from 'holdfast/internal';

/** How many operations can wait for the thread before new ones are rejected. */
const WAITING_MAX = 1_000;

/**
 * One witness's share of a secret or a signature. `place` is the point at which the polynomial was
 * evaluated, which is the witness's key ID.
 */
export interface Share {
  readonly place: number;
  readonly bytes: Bytes;
}

/**
 * The operations that the worker runs. `key` holds a polynomial's public coefficients, and the
 * polynomial's value at 0 is the public key for combined signatures.
 */
interface Calculations {
  deal(input: { readonly needed: number; readonly places: readonly number[] }): {
    readonly key: Bytes;
    readonly secrets: readonly Bytes[];
  };
  sign(input: { readonly secret: Bytes; readonly text: string }): Bytes;
  /** Combines signature shares into the whole signature. */
  combine(input: { readonly shares: readonly Share[] }): Bytes;
  verify(input: {
    readonly key: string;
    readonly place: number;
    readonly text: string;
    readonly signature: Bytes;
  }): boolean;
}

/**
 * The worker's code. It's a string of plain JavaScript so that it works from source and from a
 * build.
 */
const PROGRAM = `
const { parentPort, workerData: library } = require('node:worker_threads');
const { G1, G2, fields: { Fr }, shortSignatures: bls, utils } = require(library).bls12_381;
const KEY_BYTES = 96;
const hash = (text) => bls.hash(new TextEncoder().encode(text));
const publicKeys = new Map();
function publicKeyAt(place, key) {
  const name = place + ' ' + key;
  if (publicKeys.has(name)) return publicKeys.get(name);
  const bytes = new Uint8Array(Buffer.from(key, 'base64'));
  let value = G2.Point.ZERO;
  for (let at = bytes.length - KEY_BYTES; at >= 0; at -= KEY_BYTES) {
    const coefficient = G2.Point.fromBytes(bytes.subarray(at, at + KEY_BYTES));
    value = value.multiplyUnsafe(BigInt(place)).add(coefficient);
  }
  publicKeys.set(name, value);
  return value;
}
const calculations = {
  deal({ needed, places }) {
    const secrets = Array.from({ length: needed }, () => Fr.fromBytes(utils.randomSecretKey()));
    const valueAt = (place) =>
      secrets.reduceRight((value, secret) => Fr.add(Fr.mul(value, BigInt(place)), secret), 0n);
    return {
      key: Buffer.concat(secrets.map((secret) => G2.Point.BASE.multiply(secret).toBytes())),
      secrets: places.map((place) => Fr.toBytes(valueAt(place))),
    };
  },
  sign: ({ secret, text }) => bls.sign(hash(text), secret).toBytes(),
  // Combine the shares using Lagrange interpolation at 0.
  combine({ shares }) {
    const weigh = ({ place, bytes }) => {
      const others = shares.map((other) => BigInt(other.place)).filter((at) => at !== BigInt(place));
      const factors = others.map((at) => Fr.div(at, Fr.sub(at, BigInt(place))));
      const weight = factors.reduce((product, factor) => Fr.mul(product, factor), 1n);
      return G1.Point.fromBytes(bytes).multiplyUnsafe(weight);
    };
    return shares.map(weigh).reduce((sum, point) => sum.add(point)).toBytes();
  },
  verify: ({ key, place, text, signature }) =>
    bls.verify(signature, hash(text), publicKeyAt(place, key)),
};
parentPort.on('message', ({ name, input }) => {
  let result;
  try {
    result = calculations[name](input);
  } catch {}
  parentPort.postMessage(result);
});
`;

let thread: Worker | undefined;
/** The pending operations, in the order that the thread will respond to them. */
let waiting: PromiseWithResolvers<unknown>[] = [];

/**
 * Runs an operation in the worker thread. Resolves to `undefined` if a key, secret, or signature is
 * malformed. Throws `resource-exhausted` if too many operations are waiting.
 */
export async function calculate<Name extends keyof Calculations>(
  name: Name,
  input: Parameters<Calculations[Name]>[0],
): Promise<ReturnType<Calculations[Name]> | undefined> {
  if (waiting.length >= WAITING_MAX) {
    throw new HoldfastError(
      'resource-exhausted',
      'Too many signatures are waiting to be processed. Try again later.',
    );
  }
  const result = Promise.withResolvers<unknown>();
  thread ??= startThread();
  waiting.push(result);
  // Keep the process alive until the thread responds.
  thread.ref();
  thread.postMessage({ name, input });
  return (await result.promise) as ReturnType<Calculations[Name]> | undefined;
}

function startThread(): Worker {
  // Clear `execArgv`, because inherited module loaders would make the worker wait for the main
  // thread.
  const worker = new Worker(PROGRAM, { eval: true, workerData: libraryPath(), execArgv: [] });
  worker.on('message', (result: unknown) => {
    waiting.shift()?.resolve(result);
    if (waiting.length === 0) worker.unref();
  });
  worker.on('error', (cause) => {
    thread = undefined;
    const pending = waiting;
    waiting = [];
    const error = new HoldfastError('internal', 'The threshold signature thread failed.', {
      cause,
    });
    for (const { reject } of pending) reject(error);
  });
  return worker;
}

function libraryPath(): string {
  try {
    // `import.meta.url` is undefined in a CommonJS bundle.
    return createRequire(import.meta.url ?? __filename).resolve('@noble/curves/bls12-381.js');
  } catch (cause) {
    const text =
      'Threshold signatures require the "@noble/curves" package alongside your bundle. Run "npm install @noble/curves".';
    throw new HoldfastError('unsupported', text, { cause });
  }
}
