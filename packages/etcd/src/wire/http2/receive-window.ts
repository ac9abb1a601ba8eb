/** A connection's flow control window for incoming data. */
import { INITIAL_SETTINGS } from './settings.ts';

/** How much the peer may still send on the connection. WINDOW_UPDATE frames are sent in batches. */
export class ReceiveWindow {
  readonly #size: number;
  #left: number = INITIAL_SETTINGS.initialWindowSize;
  #unannounced = 0;

  /**
   * A window below the initial 65,535 bytes cannot be announced. It is reached by withholding
   * credit.
   */
  constructor(size: number) {
    this.#size = size;
  }

  /** Returns the increment from the initial window to our size. */
  open(): number {
    const increment = this.#size - this.#left;
    if (increment <= 0) {
      this.#unannounced = increment;
      return 0;
    }
    this.#left = this.#size;
    return increment;
  }

  /** Returns false if the peer sends more than allowed. */
  spend(bytes: number): boolean {
    this.#left -= bytes;
    return this.#left >= 0;
  }

  /** Returns the increment to announce now, or 0. */
  credit(bytes: number): number {
    this.#unannounced += bytes;
    if (this.#unannounced <= 0 || this.#unannounced * 2 < this.#size) return 0;
    const increment = this.#unannounced;
    this.#left += increment;
    this.#unannounced = 0;
    return increment;
  }
}
