/**
 * Encodes a large message in parts, so that a long list doesn't block the event loop.
 *
 * Concatenating the parts produces the encoded message, because protobuf merges multiple
 * occurrences of a repeated field. Each generator step does a small amount of work, and the caller
 * can yield to the event loop between steps.
 */
import type { Bytes } from 'holdfast/internal';
import { encode, encodedLength } from './codec.ts';
import type { Field, MessageType } from './descriptor.ts';
import { Writer } from './writer.ts';

type Loose = Record<string, unknown>;

export interface Part {
  readonly length: number;
  /** May be called once. */
  encode(): Bytes;
}

/** The approximate size of a part. */
const PART_BYTES = 32_768;
/**
 * `splitMessage` keeps the first parts encoded, up to this total size. It only measures later parts,
 * and `Part.encode` encodes them.
 */
const KEPT_BYTES = 1_048_576;
const FIELD_OVERHEAD_BYTES = 8;
/**
 * Estimated memory of a list item, without the contents of its byte fields. For a key-value pair,
 * this is one object and two arrays.
 */
const ITEM_BYTES = 400;
/** How many items are measured to estimate the length of a list. */
const SAMPLES = 64;

/** Whether a message should be encoded in parts. Stops reading it as soon as that is certain. */
export function isLong(type: MessageType<object>, message: object): boolean {
  return weigh(type, message as Loose, PART_BYTES) >= PART_BYTES;
}

/** The approximate encoded length. Stops counting at `enough`. */
function weigh(type: MessageType<object>, message: Loose, enough: number): number {
  let bytes = FIELD_OVERHEAD_BYTES;
  for (const field of type.fields) {
    const value = message[field.property];
    if (value === undefined) continue;
    const items = field.repeated ? (value as unknown[]) : [value];
    for (const item of items) {
      bytes += weighItem(field, item, enough - bytes);
      if (bytes >= enough) return bytes;
    }
  }
  return bytes;
}

function weighItem(field: Field, item: unknown, enough: number): number {
  if (field.kind === 'message') return weigh(field.message!(), item as Loose, enough);
  return field.kind === 'bytes'
    ? FIELD_OVERHEAD_BYTES + (item as Bytes).length
    : FIELD_OVERHEAD_BYTES;
}

/** The approximate memory of the lists in a message. */
export function memoryOfLists(type: MessageType<object>, message: object): number {
  let bytes = 0;
  for (const field of type.fields) {
    const value = (message as Loose)[field.property];
    const inner = field.message?.();
    if (value === undefined || (!inner && !field.repeated)) continue;
    const items = field.repeated ? (value as unknown[]) : [value];
    if (inner && hasListsOrMessages(inner)) {
      bytes += items.length * ITEM_BYTES;
      for (const item of items) bytes += memoryOfLists(inner, item as object);
    } else bytes += memoryOfItems(field, items);
  }
  return bytes;
}

function memoryOfItems(field: Field, items: readonly unknown[]): number {
  const step = Math.ceil(items.length / SAMPLES);
  let bytes = 0;
  for (let at = 0; at < items.length; at += step) {
    bytes += step * weighItem(field, items[at], Number.POSITIVE_INFINITY);
  }
  return items.length * ITEM_BYTES + bytes;
}

/** Splits a message into parts and determines their lengths. */
export function* splitMessage(type: MessageType<object>, message: object): Generator<void, Part[]> {
  const parts: Part[] = [];
  let keptBytes = 0;
  const add = (partType: MessageType<object>, content: Loose): void => {
    if (keptBytes > KEPT_BYTES) {
      const length = encodedLength(partType, content);
      parts.push({ length, encode: () => encode(partType, content) });
      return;
    }
    const bytes = encode(partType, content);
    keptBytes += bytes.length;
    parts.push({ length: bytes.length, encode: () => bytes });
  };
  yield* cut(type, message as Loose, parts, add);
  return parts;
}

function* cut(
  type: MessageType<object>,
  message: Loose,
  parts: Part[],
  add: (type: MessageType<object>, content: Loose) => void,
): Generator<void, void> {
  const rest: Loose = {};
  const splittable: Field[] = [];
  for (const field of type.fields) {
    const value = message[field.property];
    const mayBeLong = field.repeated || field.kind === 'message';
    if (mayBeLong && value !== undefined) splittable.push(field);
    else rest[field.property] = value;
  }
  add(type, rest);
  for (const field of splittable) {
    const items = field.repeated
      ? (message[field.property] as unknown[])
      : [message[field.property]];
    for (let at = 0; at < items.length; ) {
      const end = endOfPart(field, items, at);
      const inner = end === at + 1 && field.kind === 'message' ? field.message!() : undefined;
      if (inner && hasListsOrMessages(inner) && isLong(inner, items[at] as object)) {
        // The length of a nested message precedes it, so its parts are needed first.
        const before = parts.length;
        yield* cut(inner, items[at] as Loose, parts, add);
        const length = parts.slice(before).reduce((sum, part) => sum + part.length, 0);
        parts.splice(before, 0, prefixOf(field, length));
      } else {
        add(type, { [field.property]: field.repeated ? items.slice(at, end) : items[at] });
      }
      at = end;
      yield;
    }
  }
}

/** The end index of the part that begins with the item `at`. */
function endOfPart(field: Field, items: readonly unknown[], at: number): number {
  let bytes = 0;
  let end = at;
  while (end < items.length) {
    bytes += weighItem(field, items[end], PART_BYTES);
    if (bytes > PART_BYTES && end > at) break;
    end++;
  }
  return end;
}

function hasListsOrMessages({ fields }: MessageType<object>): boolean {
  return fields.some(({ kind, repeated }) => kind === 'message' || repeated);
}

function prefixOf(field: Field, length: number): Part {
  const writer = new Writer();
  writer.begin();
  writer.uint32(field.number * 8 + 2, length);
  const bytes = writer.finish();
  return { length: bytes.length, encode: () => bytes };
}
