/**
 * Captions for the scenarios that measure something besides who holds the lock: purges, queues,
 * links, and delays.
 */
import { FIRST_CACHE, findCacheStates } from '../../../simulator/src/scenarios/cdn.ts';
import { formatFigure } from '../../../simulator/src/scenarios/format.ts';
import { BUDGET_MS } from '../../../simulator/src/scenarios/head-of-line-blocking.ts';
import { listNewLinks } from './picture.ts';
import type { Draft, Run } from './sentence.ts';
import { formatMember } from './words.ts';

export function tellPurges({ periods, holds, purges, members }: Run): Draft[] {
  const requests = periods.filter(({ state }) => state === 'waits');
  const drafts: Draft[] = [
    ...requests.map(({ fromMs: atMs }, i): Draft => {
      const text = `Version ${i + 1} is published, and leader B asks sequencer A to number its purge`;
      return { atMs, tone: 'change', text };
    }),
    ...holds.map(({ fromMs: atMs, token }): Draft => {
      return { atMs, tone: 'change', text: `Purge ${token} fans out through the regional leaders` };
    }),
  ];
  const updated = new Set<number>();
  const reverted = purges.find(({ cache, version }) => {
    if (version === requests.length) updated.add(cache);
    return version < requests.length && updated.has(cache);
  });
  if (reverted) {
    const text = 'A cache gets purge 1 after purge 2, applies it, and reverts to the old version';
    drafts.push({ atMs: reverted.atMs, tone: 'harm', text });
  }
  const last = purges.at(-1);
  if (!last) return drafts;
  const stale = findCacheStates(purges, requests.length).filter((state) => state !== 'fresh');
  const [some, all] = [stale.length, members - FIRST_CACHE].map((n) => n.toLocaleString('en'));
  const ending: Draft =
    stale.length === 0
      ? { atMs: last.atMs, tone: 'change', text: `All ${all} caches are up to date` }
      : { atMs: last.atMs, tone: 'harm', text: `${some} of ${all} caches are left stale` };
  return [...drafts, ending];
}

export function tellQueueing({ messages }: Run): Draft[] {
  return messages.flatMap(({ atMs, to, queueing }): Draft[] => {
    if (!queueing?.waitMs) return [];
    const { waitMs, framesAhead = 0, framesBehind = 0 } = queueing;
    const port = `At port ${formatMember(to)}, the token`;
    const skips = framesBehind > 0 ? ' jumps the queue and' : '';
    const frames = framesAhead === 0 ? 'one jumbo frame' : `${framesAhead + 1} jumbo frames`;
    const text = `${port}${skips} waits ${formatFigure(waitMs, 'ms')} behind ${frames}`;
    const arrival: Draft = { atMs, tone: 'routine', text };
    if (waitMs <= BUDGET_MS) return [arrival];
    const overdue = `The token has used up its ${formatFigure(BUDGET_MS, 'ms')} budget, and it's still in the queue`;
    return [arrival, { atMs: atMs + BUDGET_MS, tone: 'fault', text: overdue }];
  });
}

export function tellRepairs(run: Run): Draft[] {
  const linked = new Set<number>();
  return listNewLinks(run).map(({ atMs, link: [from, to] }) => {
    const text = linked.has(to)
      ? `${run.name(from)} repairs the token's route with a new link to ${formatMember(to)}`
      : `${run.name(to)} joins through a link to ${formatMember(from)}`;
    linked.add(from).add(to);
    return { atMs, tone: 'routine', text };
  });
}

export function tellDepartures({ messages, name }: Run): Draft[] {
  return messages
    .filter(({ arrivesAtMs }) => Number.isFinite(arrivesAtMs))
    .map(({ atMs, departsAtMs, arrivesAtMs, from, to, type }) => {
      const [waited, flight] = [departsAtMs - atMs, arrivesAtMs - departsAtMs].map((ms) =>
        formatFigure(ms, 'ms'),
      );
      const wait = departsAtMs > atMs ? `After waiting ${waited} for its antenna, ` : '';
      const text = `${wait}${name(from)} sends ${type} to ${formatMember(to)}, which takes ${flight}`;
      return { atMs: departsAtMs, tone: 'routine', text };
    });
}
