/** The messages between the proof and its workers. */
export type ToWorker =
  | {
      readonly type: 'phase';
      readonly url: string;
      readonly ttlMs: number;
    }
  | { readonly type: 'stop' }
  | { readonly type: 'end' }
  /** The current values of the guarded register and the unguarded (`open`) one. */
  | { readonly type: 'values'; readonly guarded: number; readonly open: number }
  | { readonly type: 'written'; readonly accepted: boolean };

export type FromWorker =
  | { readonly type: 'ready' }
  | { readonly type: 'running' }
  | { readonly type: 'stopped' }
  | { readonly type: 'read'; readonly token: string }
  | {
      readonly type: 'write';
      readonly token: string;
      readonly guarded: number;
      readonly open: number;
    }
  /** Reports a put. If it wasn't acknowledged, its outcome is unknown. */
  | { readonly type: 'outcome'; readonly key: string; readonly acknowledged: boolean }
  | { readonly type: 'error'; readonly message: string };
