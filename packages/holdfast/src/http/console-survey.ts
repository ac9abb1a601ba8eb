/** Shares the surveys of a client between all viewers of its console, and cuts them down to what a page shows. */
import type { ClientContext } from '../client/context.ts';
import { ADVICE, listLongest } from '../client/survey/findings.ts';
import { type Survey, survey } from '../client/survey/survey.ts';
import type { Overview } from './console-protocol.ts';

/** The pause between surveys grows with their cost, so that an open console takes little of the engine's time. */
const PAUSE_MS = { min: 1_000, perLock: 1, perSurveyMs: 4 };
const TOP = 5;
const ROWS_MAX = 1_000;

const latest = new WeakMap<ClientContext, { readonly result: Promise<Survey>; untilMs: number }>();

export async function readOverview(context: ClientContext, hasQueues: boolean): Promise<Overview> {
  const { clock } = context;
  const known = latest.get(context);
  const shared = known && clock.now() < known.untilMs ? known : startSurvey(context);
  const seen = await shared.result;
  const { queues, findings } = seen;
  return {
    ageMs: clock.wall() - seen.atMs,
    nextInMs: Math.ceil(shared.untilMs - clock.now()),
    troubles: Object.keys(ADVICE)
      .map((kind) => findings.filter((one) => one.kind === kind))
      .filter(({ length }) => length > 0)
      .map((all) => ({ count: all.length, first: all.slice(0, TOP) })),
    gaps: seen.gaps,
    held: queues.reduce((sum, { holders }) => sum + holders.length, 0),
    waiting: queues.reduce((sum, { waiters }) => sum + waiters.length, 0),
    schedules: seen.schedules.length,
    waits: listLongest(seen, 'waiters').slice(0, TOP),
    holds: listLongest(seen, 'holders').slice(0, TOP),
    contention: seen.contention.slice(0, TOP),
    refusals: seen.refusals.slice(0, ROWS_MAX),
    queues: hasQueues ? queues : undefined,
  };
}

/** After an action, whose effect the page should show at once. */
export function forgetSurvey(context: ClientContext): void {
  latest.delete(context);
}

function startSurvey(context: ClientContext) {
  const { clock } = context;
  const beganMs = clock.now();
  const shared = { result: survey(context), untilMs: Number.POSITIVE_INFINITY };
  const keep = (ms: number): void => {
    shared.untilMs = clock.now() + Math.max(PAUSE_MS.min, ms);
  };
  shared.result.then(
    ({ queues }) =>
      keep(queues.length * PAUSE_MS.perLock + (clock.now() - beganMs) * PAUSE_MS.perSurveyMs),
    () => keep(0),
  );
  latest.set(context, shared);
  return shared;
}
