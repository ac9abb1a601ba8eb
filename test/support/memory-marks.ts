/** High-water marks in memory, for tests of guards that don't care where their marks are stored. */
import type { VerifiedGrant } from '../../packages/holdfast/src/guard/grants/verified-grant.ts';
import type { Access, Mark, MarkVerdict } from '../../packages/holdfast/src/guard/marks/mark.ts';
import {
  type MarkStore,
  markIn,
  raiseMarks,
} from '../../packages/holdfast/src/guard/marks/mark-store.ts';

export class MemoryMarks implements MarkStore {
  readonly #marks = new Map<string, unknown>();

  async raise(grant: VerifiedGrant, access: Access, atMs: number): Promise<MarkVerdict> {
    const marks = {
      get: (key: string) => this.#marks.get(key),
      put: (key: string, value: unknown) => void this.#marks.set(key, value),
    };
    return raiseMarks(marks, grant, { access, atMs });
  }

  async mark(resource: string): Promise<Mark> {
    return markIn(this.#marks, resource);
  }

  /** Keeps the marks, so that a late call doesn't accept an old token. */
  async close(): Promise<void> {}
}
