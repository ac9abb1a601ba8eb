/** A replica with default settings whose job blocks the event loop. It reports each step it computes, and each log entry. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { STORES, type StoreName } from '#support/stores/index.ts';

export interface Settings {
  readonly store: StoreName;
  readonly address: string;
  readonly pages: number;
  readonly stepMs: number;
  /** The point at which the handler does its computation. */
  readonly shape:
    | 'before the commit'
    | 'after a download'
    | 'while the pool is busy'
    | 'inside the commit'
    | 'before returning';
  /** If true, the replica doesn't define the job until it gets a message. */
  readonly isStandby?: boolean;
}

export type Message = { readonly computed: string } | { readonly log: string } | 'ready';

const { store, address, pages, stepMs, shape, isStandby }: Settings = JSON.parse(process.argv[2]!);
const tell = (message: Message) => process.send!(message);
const notes = await (await STORES[store]()).open(address);
const holdfast = await notes.guard({ log: (level, log) => level !== 'debug' && tell({ log }) });

/** Blocks like a computation, but takes the same time on a machine of any speed. */
function compute(page: string): void {
  tell({ computed: page });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, stepMs);
}

if (isStandby) {
  tell('ready');
  await once(process, 'message');
}
holdfast.defineJob(
  'render',
  async (_, job) => {
    if (shape === 'before returning') return await sleep(50).then(() => compute(`${job.id}/0`));
    for (let at = job.checkpoint; at < pages; at++) {
      const page = `${job.id}/${at}`;
      if (shape === 'while the pool is busy') void notes.transaction(() => sleep(100));
      if (shape === 'after a download' || shape === 'while the pool is busy') await sleep(50);
      if (shape !== 'inside the commit') compute(page);
      await job.saveCheckpoint(at + 1, (tx) => {
        if (shape === 'inside the commit') compute(page);
        return notes.write(tx, page, 'stored');
      });
    }
  },
  { initialCheckpoint: 0 },
);
tell('ready');
