import type { ClockReading } from '../../model/health.ts';
import { type Finding, ok, warning } from './finding.ts';

const CHECK = 'clock';
const DIFFERENCE_MS_MAX = 2_000;

export function checkClock(reading: ClockReading | undefined): Finding {
  if (!reading) return ok(CHECK, 'no other machine to compare with');
  const { beforeMs, serverMs, afterMs, precisionMs = 0 } = reading;
  const behindMs = Math.max(0, serverMs - afterMs);
  const aheadMs = Math.max(0, beforeMs - (serverMs + precisionMs));
  const differenceMs = Math.max(behindMs, aheadMs);
  if (differenceMs <= DIFFERENCE_MS_MAX) return ok(CHECK, 'in sync with the server');
  const seconds = Math.round(differenceMs / 1_000);
  return warning(
    CHECK,
    `${seconds} s ${behindMs > 0 ? 'behind' : 'ahead of'} the server, which affects schedules and restores but not locks`,
    'Synchronize the clocks on both machines, for example with chrony or systemd-timesyncd.',
  );
}
