/**
 * Decides which checkpoints count as progress. A handler that starts over on each attempt saves the
 * same checkpoints again, and it would be retried forever if those reset its retry count.
 */
import { hash } from 'node:crypto';
import type { JobChange } from '../job-rows.ts';
import type { JobRow } from '../store/schema.ts';

/** A job that makes progress gets all its retries back. */
export const PROGRESS = { failures: 0, crashes: 0 } as const;
/** How many distinct checkpoints a job remembers. It's enough for a handler that saves every percentage from 0 to 100. */
const RECENT_CHECKPOINTS_MAX = 128;
/** Short hashes keep the row small. If two of them collide, one checkpoint doesn't reset the counts. */
const HASH_LENGTH = 6;

/**
 * Returns the change that saves a checkpoint. It only resets the counts if the job hasn't reached
 * that checkpoint before. `start` is what the row said when the attempt started.
 */
export function toCheckpointed(
  row: Pick<JobRow, 'checkpoint' | 'recent_checkpoints' | 'stalls_at'>,
  checkpoint: string | null,
  start: Pick<JobRow, 'checkpoint' | 'failures' | 'crashes'>,
): JobChange {
  if (checkpoint === row.checkpoint) return {};
  const recent = row.recent_checkpoints?.split(' ') ?? [];
  const hashed = hash('sha256', checkpoint ?? '', 'base64url').slice(0, HASH_LENGTH);
  // Going back to an earlier checkpoint doesn't postpone a stall either.
  if (recent.includes(hashed)) return { checkpoint, stalls_at: row.stalls_at };
  const recent_checkpoints = [...recent, hashed].slice(-RECENT_CHECKPOINTS_MAX).join(' ');
  // A handler may cycle through more checkpoints than we remember, so that each one looks like
  // progress. If it gets back to the checkpoint that this attempt started from, we restore the
  // counts that the attempt started with.
  const { failures, crashes } = checkpoint === start.checkpoint ? start : PROGRESS;
  return { checkpoint, recent_checkpoints, failures, crashes };
}

/** Whether a change from `toCheckpointed` saves a checkpoint that the job hasn't reached before. */
export function isNewCheckpoint({ recent_checkpoints }: JobChange): boolean {
  return Boolean(recent_checkpoints);
}
