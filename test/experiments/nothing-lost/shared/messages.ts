/**
 * Messages between `prove shared` and its workers. Times are monotonic milliseconds, and can be
 * compared across processes.
 */

export type ToWorker =
  | { readonly type: 'values'; readonly guarded: number; readonly open: number }
  | { readonly type: 'written' }
  | { readonly type: 'stop' };

export type FromWorker =
  | { readonly type: 'running' }
  | { readonly type: 'read'; readonly token: string; readonly askedAtMs: number }
  | {
      readonly type: 'write';
      readonly token: string;
      readonly guarded: number;
      readonly open: number;
    }
  | {
      readonly type: 'outcome';
      readonly key: string;
      /** The write's revision, or undefined if its outcome is unknown. */
      readonly revision?: number;
      readonly startedAtMs: number;
    }
  | { readonly type: 'error'; readonly message: string };
