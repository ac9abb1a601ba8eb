/** Joins the payloads of HEADERS and CONTINUATION frames into one header block, and decodes it. */
import { type Bytes, concatBytes } from 'holdfast/internal';
import { ENHANCE_YOUR_CALM, type Fault } from './errors.ts';
import { type HeaderBlock, HpackDecoder } from './hpack/decode.ts';
import type { Limits } from './limits.ts';

export class BlockAssembler {
  readonly decoder: HpackDecoder;
  readonly #limits: Limits;
  #parts: Bytes[] = [];
  /** The memory of an incomplete block. */
  heldBytes = 0;
  /** The stream of the incomplete block, or 0. */
  stream = 0;
  endStream = false;

  constructor(limits: Limits) {
    this.#limits = limits;
    this.decoder = new HpackDecoder(limits);
  }

  begin(stream: number, endStream: boolean): void {
    this.stream = stream;
    this.endStream = endStream;
  }

  /** Copies the part, because a view would keep its whole chunk in memory. */
  add(bytes: Bytes, start: number, end: number): Fault | undefined {
    this.heldBytes += end - start;
    if (
      this.heldBytes > this.#limits.headerBlockBytes ||
      this.#parts.length > this.#limits.continuations
    ) {
      return { code: ENHANCE_YOUR_CALM, reason: 'a header block is too long' };
    }
    this.#parts.push(bytes.slice(start, end));
    return undefined;
  }

  finish(): HeaderBlock | undefined {
    const whole = concatBytes(...this.#parts);
    this.drop();
    return this.decoder.decode(whole, 0, whole.length);
  }

  drop(): void {
    this.#parts = [];
    this.heldBytes = 0;
    this.stream = 0;
  }
}
