/** Checks the replicas' writes in the order that the resource applied them. */
import type { Redis } from 'ioredis';

export const NAMES = Array.from({ length: 1_000 }, (_, at) => `tenant-${at}`);
export const WRITE_EVERY_MS = 500;

export interface Write {
  readonly name: string;
  readonly token: number;
  readonly pid: number;
  readonly atMs: number;
}

export class Writes {
  /** The latest write for each name, not counting stale writes. */
  readonly latest = new Map<string, Write>();
  /**
   * Writes that arrived after a write with a higher token, or after another process's write with
   * the same token.
   */
  readonly stale: Write[] = [];
  count = 0;
  /** How many times a name started writing under a new token. */
  starts = 0;
  lastStartMs = 0;
  longestGapMs = 0;

  /** Reads the writes that were appended to a Redis list since the last call. */
  async read(redis: Redis, list: string): Promise<void> {
    for (const line of await redis.lrange(list, this.count, -1)) this.#add(JSON.parse(line));
  }

  #add(write: Write): void {
    this.count++;
    const { token = 0, pid, atMs = write.atMs } = this.latest.get(write.name) ?? {};
    if (write.token < token || (write.token === token && write.pid !== pid)) {
      this.stale.push(write);
      return;
    }
    if (write.token > token) {
      this.starts++;
      this.lastStartMs = write.atMs;
    }
    this.longestGapMs = Math.max(this.longestGapMs, write.atMs - atMs);
    this.latest.set(write.name, write);
  }
}
