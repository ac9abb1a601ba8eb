/**
 * A store-and-forward Ethernet switch. A message queues behind other traffic at the receiver's
 * port, unless the switch gives the group's messages priority. The switch never interrupts a frame
 * that it has started to send.
 */
import type { Random } from '../../../holdfast/src/base/random.ts';
import { exponential } from './laws.ts';
import { LOST, type Medium, type Queueing } from './network.ts';

export interface Switch {
  readonly gigabitsPerSecond: number;
  readonly discipline: 'fifo' | 'strict-priority';
  /** How many frames can wait at a port. Any more are dropped. */
  readonly queueFrames: number;
  /**
   * The other traffic at each port. `load` is the share of the time that it uses, and `bytes` is
   * its frame size without headers.
   */
  readonly background: { readonly load: number; readonly bytes: number };
}

/**
 * Returns how long a frame takes to send. Ethernet adds 18 bytes of header and checksum, pads the
 * frame to 64 bytes, and needs another 20 for the preamble and gap.
 */
export function frameMs({ gigabitsPerSecond }: Switch, bytes: number): number {
  return ((Math.max(bytes + 18, 64) + 20) * 8) / (gigabitsPerSecond * 1e6);
}

export function switched(options: Switch): Medium {
  return (members, random) => {
    const ports = Array.from({ length: members }, () => new Port(options, random.fork()));
    let queueing: Queueing = { waitMs: 0 };
    return {
      arrivalMs({ to, bytes }, nowMs) {
        const durationMs = frameMs(options, bytes);
        queueing = ports[to]!.enqueue(durationMs, nowMs);
        return nowMs + queueing.waitMs + durationMs;
      },
      queueing: () => queueing,
    };
  };
}

/** Other traffic starts this long before the run, so that even a short run sees typical queues. */
const WARM_UP_MS = 5;

class Port {
  readonly #options: Switch;
  readonly #random: Random;
  readonly #backgroundMs: number;
  /** When the next frame of other traffic arrives. */
  #nextMs = 0;
  /** When the port will finish sending the current frame. */
  #freeMs = -WARM_UP_MS;
  /** How long each queued frame will take to send. */
  readonly #waiting: number[] = [];

  constructor(options: Switch, random: Random) {
    this.#options = options;
    this.#random = random;
    this.#backgroundMs = frameMs(options, options.background.bytes);
    this.#nextMs = this.#pauseMs() - WARM_UP_MS;
  }

  /**
   * Queues a message and returns its wait. If the queue is full, the message is dropped and the
   * wait is `LOST`.
   */
  enqueue(durationMs: number, nowMs: number): Queueing {
    const { discipline, queueFrames } = this.#options;
    this.#advance(nowMs);
    const frames = this.#waiting.length;
    const busyMs = this.#freeMs - nowMs;
    if (discipline === 'strict-priority') {
      this.#freeMs += durationMs;
      return { waitMs: busyMs, framesAhead: 0, framesBehind: frames };
    }
    if (frames >= queueFrames) return { waitMs: LOST };
    const waitMs = this.#waiting.reduce((sum, ms) => sum + ms, busyMs);
    this.#waiting.push(durationMs);
    return { waitMs, framesAhead: frames, framesBehind: 0 };
  }

  #advance(toMs: number): void {
    while (true) {
      if (this.#waiting.length > 0 && this.#freeMs <= Math.min(this.#nextMs, toMs)) {
        this.#freeMs += this.#waiting.shift()!;
      } else if (this.#nextMs <= toMs) {
        this.#addBackground(this.#nextMs);
        this.#nextMs += this.#pauseMs();
      } else break;
    }
    this.#freeMs = Math.max(this.#freeMs, toMs);
  }

  #addBackground(atMs: number): void {
    if (this.#freeMs <= atMs) this.#freeMs = atMs + this.#backgroundMs;
    else if (this.#waiting.length < this.#options.queueFrames) {
      this.#waiting.push(this.#backgroundMs);
    }
  }

  #pauseMs(): number {
    const { load } = this.#options.background;
    return load > 0 ? exponential(this.#backgroundMs / load)(this.#random) : LOST;
  }
}
