/** Turns results, checkpoints and answers into the texts that rows store. */
import { errorMessage, invalidArgument } from '../../model/errors.ts';

const VALUE_BYTES_MAX = 65_536;

/** `undefined` becomes the empty text. `what` names the value in the error. Errors: `invalid-argument`. */
export function encodeValue(value: unknown, what: string): string {
  if (value === undefined) return '';
  try {
    const text = JSON.stringify(value, refuseLoss);
    if (text === undefined) throw new Error(`it is a ${typeof value}`);
    const size = Buffer.byteLength(text);
    if (size > VALUE_BYTES_MAX) throw new Error(`it has ${size} bytes`);
    return text;
  } catch (error) {
    throw invalidArgument(
      `${what} must be JSON of at most ${VALUE_BYTES_MAX} bytes (${errorMessage(error)}): pass only the fields that you need, or an id`,
    );
  }
}

export function decodeValue<T>(text: string | undefined): T {
  return text ? JSON.parse(text) : (undefined as T);
}

/** JSON would silently turn `NaN` into `null`, and a `Map`, a `Response` or a promise into `{}`. */
function refuseLoss(_key: string, value: unknown): unknown {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new Error(`it contains ${value}`);
  if (typeof value !== 'object' || value === null) return value;
  const type = Object.prototype.toString.call(value).slice(8, -1);
  if (type === 'Object' || type === 'Array') return value;
  throw new Error(`it contains an object of the type ${type}`);
}
