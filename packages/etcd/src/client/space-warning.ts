/**
 * Warns before etcd runs out of space. etcd keeps every revision until it's compacted, and rejects
 * writes once it reaches its quota.
 */
import type { Clock } from 'holdfast';
import type { Channel } from './channel.ts';
import { STATUS } from './grpc/messages.ts';

const CHECK_EVERY_MS = 3_600_000;
/** Half of etcd's default quota. */
const LARGE_BYTES = 2 ** 30;

/** Checks the database's size once an hour, until you call the returned function. */
export function watchSpace(
  channel: Channel,
  clock: Clock,
  onWarning: (message: string) => void,
): () => void {
  let cancel = (): void => {};
  const check = async (): Promise<void> => {
    const { dbSize } = await channel.unary(STATUS, {}, { effect: 'read' });
    if (dbSize < LARGE_BYTES) return;
    const size = `${(dbSize / 2 ** 30).toFixed(1)} GiB`;
    onWarning(
      `The etcd database has grown to ${size}, and etcd rejects writes once it reaches its quota (2 GiB by default). ` +
        'Start etcd with --auto-compaction-retention=1h, then defragment it.',
    );
  };
  const schedule = (): void => {
    const onDue = (): void => {
      schedule();
      // Ignore a failed check, because there's another one in an hour.
      check().catch(() => {});
    };
    cancel = clock.wakeAt(clock.now() + CHECK_EVERY_MS, onDue, true);
  };
  schedule();
  return () => cancel();
}
