/**
 * Prints a year of scheduled runs in eight time zones, as computed on a host whose own zone is
 * `TZ`.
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
/** Most clocks change on a Sunday. */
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
      // A question from any moment in between, forwards or backwards, must have the same answer.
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
