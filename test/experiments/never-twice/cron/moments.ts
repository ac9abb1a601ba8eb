/**
 * Reports a hash of a year of scheduled runs in eight time zones. The parent sets `TZ` to check
 * that the host's own time zone makes no difference.
 */
import { createHash } from 'node:crypto';
import {
  newestMoments,
  nextMoment,
} from '../../../../packages/holdfast/src/client/schedule/expression.ts';

const ZONES = [
  ...['UTC', 'Europe/Berlin', 'America/New_York', 'Australia/Lord_Howe'],
  ...['America/St_Johns', 'Asia/Kolkata', 'America/Santiago', 'Africa/Casablanca'],
];
/**
 * These schedules fall in the early hours, when daylight saving time changes, usually on a Sunday.
 */
const EXPRESSIONS = ['30 2 * * *', '0 2,3 * * *', '*/30 1-3 * * SUN'];
const BEGIN_MS = Date.UTC(2027, 0, 1);
const END_MS = Date.UTC(2028, 0, 1);

let runs = 0;
let contradictions = 0;
const hash = createHash('sha256');
for (const timeZone of ZONES) {
  for (const cron of EXPRESSIONS) {
    const expression = { cron, timeZone };
    let lastMs = BEGIN_MS;
    for (;;) {
      const atMs = nextMoment(expression, lastMs);
      if (atMs === undefined || atMs >= END_MS) break;
      // We must find the same run by searching forward from any earlier time, and by searching
      // backward.
      const betweenMs = Math.floor((lastMs + atMs) / 2);
      const isOne =
        atMs > lastMs &&
        nextMoment(expression, betweenMs) === atMs &&
        newestMoments(expression, atMs, 1)[0] === atMs;
      if (!isOne) contradictions++;
      hash.update(`${timeZone} ${cron} ${atMs}\n`);
      lastMs = atMs;
      runs++;
    }
  }
}
process.send?.({ runs, contradictions, hash: hash.digest('hex') });
process.disconnect?.();
