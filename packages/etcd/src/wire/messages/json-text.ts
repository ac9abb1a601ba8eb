/**
 * A JSON parser for untrusted input, plus `JsonObjectSplitter`, which splits a stream into objects.
 *
 * We can't use `JSON.parse` because it rounds 64-bit numbers, can create objects with a `__proto__`
 * key, and doesn't limit nesting depth. This parser keeps each number's original text and returns
 * objects as Maps.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';
import { GatheredBytes } from './gathered-bytes.ts';
import { tooManyFields } from './reader.ts';

/** A number in its original notation. */
export class JsonNumber {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

export type JsonValue =
  | null
  | boolean
  | string
  | JsonNumber
  | readonly JsonValue[]
  | ReadonlyMap<string, JsonValue>;

const JSON_DEPTH_MAX = 100;
/** V8 hashes very long strings by their length alone, so an object with such names would take quadratic time. */
const NAME_LENGTH_MAX = 1_024;

function malformed(problem: string, at: number): HoldfastError {
  return invalidArgument(`malformed JSON: ${problem} at ${at}`);
}

const NUMBER = /-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?/y;
/** A run of characters without escapes. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: JSON forbids exactly these in strings
const PLAIN = /[^"\\\x00-\x1f]*/y;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const SPACE = /[ \n\r\t]*/y;

/**
 * Parses a text that holds exactly one value. Throws `invalid-argument`, or `too-many-operations`
 * for more than `valuesMax` values, nested ones included.
 */
export function parseJson(text: string, valuesMax: number = Number.POSITIVE_INFINITY): JsonValue {
  const parser = new Parser(text, valuesMax);
  const value = parser.value(0);
  parser.expectEnd();
  return value;
}

class Parser {
  readonly #text: string;
  readonly #valuesMax: number;
  #values = 0;
  #at = 0;

  constructor(text: string, valuesMax: number) {
    this.#text = text;
    this.#valuesMax = valuesMax;
  }

  value(depth: number): JsonValue {
    if (++this.#values > this.#valuesMax) throw tooManyFields(this.#valuesMax);
    if (depth > JSON_DEPTH_MAX) throw malformed(`nested deeper than ${JSON_DEPTH_MAX}`, this.#at);
    switch (this.#peek()) {
      case '{':
        return this.#object(depth);
      case '[':
        return this.#array(depth);
      case '"':
        return this.#string();
      case 't':
        return this.#word('true', true);
      case 'f':
        return this.#word('false', false);
      case 'n':
        return this.#word('null', null);
      default:
        return this.#number();
    }
  }

  expectEnd(): void {
    if (this.#peek() !== undefined) throw malformed('unexpected text after the value', this.#at);
  }

  /** Skips white space and returns the next character without consuming it. */
  #peek(): string | undefined {
    const character = this.#text[this.#at];
    if (character === undefined || character > ' ') return character;
    SPACE.lastIndex = this.#at;
    SPACE.test(this.#text);
    this.#at = SPACE.lastIndex;
    return this.#text[this.#at];
  }

  #take(character: string): void {
    if (this.#peek() !== character) throw malformed(`expected ${character}`, this.#at);
    this.#at++;
  }

  /** Consumes a comma and returns true, or the closing character and returns false. */
  #more(close: string): boolean {
    const character = this.#peek();
    if (character !== ',' && character !== close) {
      throw malformed(`expected , or ${close}`, this.#at);
    }
    this.#at++;
    return character === ',';
  }

  #object(depth: number): JsonValue {
    this.#take('{');
    const object = new Map<string, JsonValue>();
    if (this.#peek() === '}') {
      this.#at++;
      return object;
    }
    do {
      if (this.#peek() !== '"') throw malformed('expected a name', this.#at);
      const name = this.#string();
      if (name.length > NAME_LENGTH_MAX) throw malformed('a name is too long', this.#at);
      this.#take(':');
      object.set(name, this.value(depth + 1));
    } while (this.#more('}'));
    return object;
  }

  #array(depth: number): JsonValue {
    this.#take('[');
    const array: JsonValue[] = [];
    if (this.#peek() === ']') {
      this.#at++;
      return array;
    }
    do array.push(this.value(depth + 1));
    while (this.#more(']'));
    return array;
  }

  #word<T extends boolean | null>(word: string, value: T): T {
    if (!this.#text.startsWith(word, this.#at)) throw malformed(`expected ${word}`, this.#at);
    this.#at += word.length;
    return value;
  }

  #number(): JsonNumber {
    NUMBER.lastIndex = this.#at;
    const found = NUMBER.exec(this.#text)?.[0];
    if (!found) throw malformed('expected a value', this.#at);
    this.#at += found.length;
    return new JsonNumber(found);
  }

  #string(): string {
    const start = this.#at;
    PLAIN.lastIndex = start + 1;
    const run = PLAIN.exec(this.#text)?.[0] ?? '';
    this.#at = start + 1 + run.length;
    if (this.#text[this.#at] !== '"') return this.#escapedString(start);
    this.#at++;
    return run;
  }

  /** Leaves strings with escapes to `JSON.parse`, which is much faster than a loop here. */
  #escapedString(start: number): string {
    const text = this.#text;
    let at = this.#at;
    for (let code = text.charCodeAt(at); code !== QUOTE && at < text.length; ) {
      at += code === BACKSLASH ? 2 : 1;
      code = text.charCodeAt(at);
    }
    this.#at = at + 1;
    try {
      return JSON.parse(text.slice(start, at + 1)) as string;
    } catch {
      throw malformed('an unterminated string, invalid escape or control character', start);
    }
  }
}

const strictDecoder = new TextDecoder('utf-8', { fatal: true });

/** Bytes as text, or `invalid-argument`. */
export function decodeJsonBytes(bytes: Bytes): string {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    throw invalidArgument('malformed JSON: not UTF-8');
  }
}

const OPEN = 0x7b;
const CLOSE = 0x7d;

/** Returns the index of the next quote or backslash, or the last index. A fast path for long strings. */
function skipPlain(chunk: Bytes, from: number): number {
  const last = chunk.length - 1;
  let at = from;
  while (at < last && chunk[at] !== QUOTE && chunk[at] !== BACKSLASH) at++;
  return at;
}

/**
 * Splits a stream of JSON objects, the body of a streaming call, into one text per object. Works on
 * bytes, so a chunk may end within a character.
 */
export class JsonObjectSplitter {
  readonly #bytesMax: number;
  readonly #held = new GatheredBytes();
  #depth = 0;
  #inString = false;
  #escaped = false;
  /** Bytes received since the last complete object, white space included. */
  bytesSinceObject = 0;

  /** `bytesMax`: the longest object. */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Received bytes of an incomplete object. */
  get pending(): number {
    return this.#held.length;
  }

  /**
   * Yields the objects that this chunk completes. A generator, because there may be thousands. The
   * caller must run it to its end and must not change the chunk. Throws `invalid-argument` or
   * `request-too-large`.
   */
  *feed(chunk: Bytes): Generator<string, void> {
    let start = 0;
    this.bytesSinceObject += chunk.length;
    for (let i = 0; i < chunk.length; i++) {
      if (this.#inString && !this.#escaped) i = skipPlain(chunk, i);
      const byte = chunk[i]!;
      if (this.#depth === 0) {
        if (byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09) continue;
        if (byte !== OPEN) throw invalidArgument('expected a JSON object');
        this.#depth = 1;
        start = i;
      } else if (this.#closes(byte)) {
        this.#hold(chunk.subarray(start, i + 1));
        this.bytesSinceObject = chunk.length - i - 1;
        yield decodeJsonBytes(this.#held.take());
      }
    }
    if (this.#depth > 0) this.#hold(chunk.subarray(start));
  }

  /** Call this at the end of the body. Throws if an object is incomplete. */
  end(): void {
    if (this.#depth > 0) {
      throw invalidArgument('the body ended within a JSON object');
    }
  }

  /** Processes one byte inside an object. Returns true if it is the object's last byte. */
  #closes(byte: number): boolean {
    if (this.#inString) {
      if (this.#escaped) this.#escaped = false;
      else if (byte === BACKSLASH) this.#escaped = true;
      else if (byte === QUOTE) this.#inString = false;
      return false;
    }
    if (byte === QUOTE) this.#inString = true;
    else if (byte === OPEN) this.#depth++;
    else if (byte === CLOSE) this.#depth--;
    return this.#depth === 0;
  }

  #hold(piece: Bytes): void {
    if (this.#held.length + piece.length > this.#bytesMax) {
      throw new HoldfastError(
        'request-too-large',
        `a JSON object has more than ${this.#bytesMax} bytes`,
      );
    }
    this.#held.keep(piece);
  }
}
