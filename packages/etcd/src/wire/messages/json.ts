/**
 * Converts messages to and from JSON in the same format as etcd's gateway.
 *
 * Output uses the field names from the `.proto` files, base64 for bytes, strings for 64-bit
 * numbers, and names for enums. Zero values are omitted.
 *
 * Input can also use lowerCamelCase names, either base64 alphabet with or without padding, numbers
 * for 64-bit values and enums, and `null` for a missing field. Unknown fields are ignored, and
 * malformed input throws `invalid-argument`.
 */

import type { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, binaryString, decodeBase64 } from 'holdfast/internal';
import type { EnumType, Field, MessageType } from './descriptor.ts';
import { JsonNumber, type JsonValue, parseJson } from './json-text.ts';
import { isLong } from './parts.ts';
import { httpStatusOf, type RpcStatus } from './status.ts';

/** A message as a plain record. The descriptor defines its fields. */
type Loose = Record<string, unknown>;

// ─── out ───────────────────────────────────────────────────────────────────────────────────────

export function toJson<I extends object>(type: MessageType<object, I>, message: I): string {
  return messageOut(type, message as Loose);
}

/** Like `toJson`, in parts. A short message is a single part. */
export function* toJsonParts(type: MessageType<object>, message: object): Generator<string> {
  if (!isLong(type, message)) {
    yield messageOut(type, message as Loose);
    return;
  }
  let before = '{';
  for (const field of type.fields) {
    const value = (message as Loose)[field.property];
    if (value === undefined || (field.oneof === undefined && isZero(field, value))) continue;
    yield `${before}"${field.name}":`;
    before = ',';
    if (field.kind === 'bytes' && !field.repeated) yield* bytesParts(value as Bytes);
    else if (field.kind !== 'message' && !field.repeated) yield valueOut(field, value);
    else if (!field.repeated) yield* toJsonParts(field.message!(), value as object);
    else yield* listParts(field, value as unknown[]);
  }
  yield before === '{' ? '{}' : '}';
}

/** A multiple of three, so that the base64 of the parts can be concatenated. */
const BYTES_OF_PART = 24_576;

function* bytesParts(bytes: Bytes): Generator<string> {
  yield '"';
  for (let at = 0; at < bytes.length; at += BYTES_OF_PART) {
    yield toBase64(bytes.subarray(at, at + BYTES_OF_PART));
  }
  yield '"';
}

function* listParts(field: Field, items: readonly unknown[]): Generator<string> {
  let before = '[';
  for (const item of items) {
    yield before;
    before = ',';
    if (field.kind === 'message') yield* toJsonParts(field.message!(), item as object);
    else yield valueOut(field, item);
  }
  yield ']';
}

function messageOut(type: MessageType<object>, message: Loose): string {
  let out = '';
  for (const field of type.fields) {
    const value = message[field.property];
    if (value === undefined || (field.oneof === undefined && isZero(field, value))) continue;
    if (out !== '') out += ',';
    out += `"${field.name}":`;
    if (field.repeated) {
      out += `[${(value as unknown[]).map((item) => valueOut(field, item)).join(',')}]`;
    } else out += valueOut(field, value);
  }
  return `{${out}}`;
}

function isZero(field: Field, value: unknown): boolean {
  if (field.repeated) return (value as unknown[]).length === 0;
  if (field.kind === 'message') return false;
  if (field.kind === 'bytes') return (value as Bytes).length === 0;
  return !value;
}

function valueOut(field: Field, value: unknown): string {
  switch (field.kind) {
    case 'bool':
    case 'int32':
    case 'uint32':
      return String(value);
    case 'int64':
    case 'uint64':
    case 'big-int64':
      return `"${String(value)}"`;
    case 'big-uint64':
      return `"${BigInt.asUintN(64, value as bigint)}"`;
    case 'string':
      return JSON.stringify(value);
    case 'bytes':
      return `"${toBase64(value as Bytes)}"`;
    case 'enum':
      return enumOut(field.enumeration!, value as number);
    case 'message':
      return messageOut(field.message!(), value as Loose);
  }
}

function enumOut(names: EnumType, value: number): string {
  for (const name of Object.keys(names)) if (names[name] === value) return `"${name}"`;
  return String(value);
}

export function toBase64(bytes: Bytes): string {
  return btoa(binaryString(bytes));
}

// ─── in ────────────────────────────────────────────────────────────────────────────────────────

/**
 * An empty text is an empty message, because a request may have no body. `valuesMax`: see
 * `parseJson`.
 */
export function fromJson<T extends object>(
  type: MessageType<T>,
  text: string,
  valuesMax?: number,
): T {
  return fromJsonValue(type, text.trim() === '' ? new Map() : parseJson(text, valuesMax));
}

export function fromJsonValue<T extends object>(type: MessageType<T>, value: JsonValue): T {
  return messageIn(type, value, type.name) as T;
}

const FIELDS = new WeakMap<MessageType<object>, ReadonlyMap<string, Field>>();

function fieldsOf(type: MessageType<object>): ReadonlyMap<string, Field> {
  let fields = FIELDS.get(type);
  if (fields === undefined) {
    const entries = type.fields.flatMap((field) => [
      [field.property, field] as const,
      [field.name, field] as const,
    ]);
    fields = new Map(entries);
    FIELDS.set(type, fields);
  }
  return fields;
}

function wrong(path: string, expected: string): HoldfastError {
  return invalidArgument(`${path}: expected ${expected}`);
}

function messageIn(type: MessageType<object>, value: JsonValue, path: string): object {
  if (!(value instanceof Map)) throw wrong(path, 'an object');
  const message = type.make() as Loose;
  const fields = fieldsOf(type);
  const chosen = new Map<string, Field>();
  for (const [name, item] of value as ReadonlyMap<string, JsonValue>) {
    const field = fields.get(name);
    if (field === undefined || item === null) continue;
    if (field.oneof !== undefined) {
      const other = chosen.get(field.oneof);
      if (other && other !== field) throw wrong(path, `only one of ${other.name}, ${field.name}`);
      chosen.set(field.oneof, field);
    }
    const place = `${path}.${field.name}`;
    message[field.property] = field.repeated
      ? listIn(field, item, place)
      : valueIn(field, item, place);
  }
  return message;
}

function listIn(field: Field, value: JsonValue, path: string): unknown[] {
  if (!Array.isArray(value)) throw wrong(path, 'a list');
  return value.map((item: JsonValue) => valueIn(field, item, path));
}

function valueIn(field: Field, value: JsonValue, path: string): unknown {
  switch (field.kind) {
    case 'bool':
      if (typeof value !== 'boolean') throw wrong(path, 'true or false');
      return value;
    case 'string':
      if (typeof value !== 'string') throw wrong(path, 'a string');
      return value.toWellFormed();
    case 'bytes':
      return fromBase64(value, path);
    case 'enum':
      return enumIn(field.enumeration!, value, path);
    case 'message':
      return messageIn(field.message!(), value, path);
    case 'int32':
      return Number(integerIn(value, -(2n ** 31n), 2n ** 31n - 1n, path));
    case 'uint32':
      return Number(integerIn(value, 0n, 2n ** 32n - 1n, path));
    case 'int64':
      return clamped(integerIn(value, INT64_MIN, INT64_MAX, path));
    case 'uint64':
      return clamped(integerIn(value, 0n, UINT64_MAX, path));
    case 'big-int64':
      return integerIn(value, INT64_MIN, INT64_MAX, path);
    case 'big-uint64':
      return integerIn(value, 0n, UINT64_MAX, path);
  }
}

const INT64_MIN = -(2n ** 63n);
const INT64_MAX = 2n ** 63n - 1n;
const UINT64_MAX = 2n ** 64n - 1n;
const SAFE_MAX = BigInt(Number.MAX_SAFE_INTEGER);

/** Clamps to safe integers, as the protobuf decoder does. */
function clamped(value: bigint): number {
  return Number(value > SAFE_MAX ? SAFE_MAX : value < -SAFE_MAX ? -SAFE_MAX : value);
}

const INTEGER = /^-?[0-9]{1,20}$/;
/** Accepts integers in the notation of doubles, such as `1.0` and `1e3`. */
const DECIMAL = /^-?[0-9]{1,20}(?:\.[0-9]{1,20})?(?:[eE][+-]?[0-9]{1,3})?$/;

function integerIn(value: JsonValue, min: bigint, max: bigint, path: string): bigint {
  const text = value instanceof JsonNumber ? value.text : value;
  if (typeof text !== 'string') throw wrong(path, 'a whole number');
  let number: bigint;
  if (INTEGER.test(text)) number = BigInt(text);
  else {
    const double = DECIMAL.test(text) ? Number(text) : Number.NaN;
    if (!Number.isInteger(double)) throw wrong(path, 'a whole number');
    number = BigInt(double);
  }
  if (number < min || number > max) throw wrong(path, `a number from ${min} to ${max}`);
  return number;
}

function enumIn(names: EnumType, value: JsonValue, path: string): number {
  if (value instanceof JsonNumber) {
    return Number(integerIn(value, -(2n ** 31n), 2n ** 31n - 1n, path));
  }
  if (typeof value !== 'string' || !Object.hasOwn(names, value)) {
    throw wrong(path, `one of ${Object.keys(names).join(', ')}`);
  }
  return names[value]!;
}

function fromBase64(value: JsonValue, path: string): Bytes {
  const bytes = typeof value === 'string' ? decodeBase64(value) : undefined;
  if (!bytes) throw wrong(path, 'base64');
  return bytes;
}

// ─── errors ────────────────────────────────────────────────────────────────────────────────────

/** The body of a failed call. Old clients read `error`, new ones `code` and `message`. */
export function errorJson(status: RpcStatus): string {
  const { code, message } = status;
  return JSON.stringify({ error: message, code, message });
}

/** The last line of a streaming response that failed partway through. */
export function streamErrorJson(status: RpcStatus, httpStatus: string): string {
  const { code, message } = status;
  return `${JSON.stringify({
    error: {
      grpc_code: code,
      http_code: httpStatusOf(code),
      message,
      http_status: httpStatus,
      code,
    },
  })}\n`;
}
