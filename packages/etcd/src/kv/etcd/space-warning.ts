/**
 * Warns before the space of etcd is used up. etcd keeps all revisions until they are compacted, and refuses writes
 * when it has reached its quota.
 */
import type { Clock } from 'holdfast';
import { MaintenanceService } from '../../wire/messages/methods.ts';
import type { Channel } from './channel.ts';

const CHECK_EVERY_MS = 3_600_000;
/** Half of etcd's default quota. */
const LARGE_BYTES = 2 ** 30;

/** Checks the size once an hour, until the returned function is called. */
export function watchSpace(
  channel: Channel,
  clock: Clock,
  onWarning: (message: string) => void,
): () => void {
  let cancel = (): void => {};
  const check = async (): Promise<void> => {
    const { dbSize } = await channel.unary(MaintenanceService.Status, {}, { effect: 'read' });
    if (dbSize < LARGE_BYTES) return;
    const size = `${(dbSize / 2 ** 30).toFixed(1)} GiB`;
    onWarning(
      `the etcd database has ${size}, and etcd refuses writes at its quota (2 GiB unless set): ` +
        'start etcd with --auto-compaction-retention=1h, then defragment it',
    );
  };
  const schedule = (): void => {
    const onDue = (): void => {
      schedule();
      // After a failure, the next check tries again.
      check().catch(() => {});
    };
    cancel = clock.wakeAt(clock.now() + CHECK_EVERY_MS, onDue, true);
  };
  schedule();
  return () => cancel();
}
