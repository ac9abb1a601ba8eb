/**
 * Owns a shared directory and writes records. Each write also releases and reacquires a lock, as
 * real clients do. Unlike a client, it doesn't reopen the store after a failure or a takeover, so a
 * test can see what the failed owner does.
 */
import type {
  Operation,
  SessionId,
  SessionRequest,
} from '../../packages/holdfast/src/backend/contract.ts';
import { parseOptions } from '../../packages/holdfast/src/backend/directory/options.ts';
import { becomeOwner } from '../../packages/holdfast/src/backend/directory/owner.ts';
import type { Membership } from '../../packages/holdfast/src/backend/directory/protocol.ts';
import { HoldfastError } from '../../packages/holdfast/src/model/errors.ts';

export type WriterOptions = Parameters<typeof parseOptions>[0] & {
  readonly unresponsiveSocket?: string | undefined;
};

export const SESSION: SessionRequest = {
  ttlMs: 3_600_000,
  life: 'process',
  by: { holder: 'writer', host: 'here', pid: process.pid },
  namespace: '',
};

/** A size for the first journal segment that makes a store switch segments after a few writes. */
export const SMALL_SEGMENT_BYTES = 108_544;

export class LocksWriter {
  readonly owner: Membership;
  /** The sessions that have no batch in flight, each with its next batch number. */
  readonly #idle: { readonly session: SessionId; readonly number: number }[] = [];

  static async open(path: string, options: WriterOptions = {}): Promise<LocksWriter> {
    const settings = parseOptions({ quotaBytes: 0, ...options });
    return new LocksWriter(await becomeOwner(path, settings, options.unresponsiveSocket));
  }

  private constructor(owner: Membership) {
    this.owner = owner;
  }

  /**
   * Returns the record's version, or throws if the write is rejected. `null` deletes the record.
   */
  async write(key: string, value: string | null = ''): Promise<number> {
    const { session, number } = this.#idle.pop() ?? {
      session: (await this.owner.call('open', SESSION)).id,
      number: 1,
    };
    const operations: Operation[] = [
      { type: 'write', expect: [], holds: [], changes: [{ key, value }] },
      { type: 'release', id: number - 1 },
      { type: 'request', id: number, names: [session], mode: 'exclusive', wait: false },
    ];
    const [result] = await this.owner.call('apply', { session, number, operations });
    this.#idle.push({ session, number: number + 1 });
    if (result?.type === 'rejected') throw new HoldfastError(result.code, result.message);
    if (result?.type !== 'written') throw new Error(`A write returned ${result?.type}`);
    return result.version;
  }

  /**
   * Returns the versions of the records under `prefix`, keyed by the number that follows the
   * prefix.
   */
  async versions(prefix: string): Promise<Map<number, number>> {
    const { items } = await this.owner.call('records', { prefix, limit: Number.POSITIVE_INFINITY });
    return new Map(items.map(({ key, version }) => [Number(key.slice(prefix.length)), version]));
  }

  async backup(): Promise<Uint8Array> {
    const chunks: Buffer[] = [];
    for await (const chunk of this.owner.follow('backup', '', this.owner.lost))
      chunks.push(Buffer.from(chunk, 'base64'));
    return new Uint8Array(Buffer.concat(chunks));
  }

  close(): Promise<void> {
    return this.owner.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
