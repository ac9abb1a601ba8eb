/** Shares the surveys of a client between all viewers of its console, and cuts them down to what a page shows. */
import type { ClientContext } from '../client/context.ts';
import { ADVICE, listLongest } from '../client/survey/findings.ts';
import { type Survey, survey } from '../client/survey/survey.ts';
import type { WorkSource } from '../client/survey/work.ts';
import type { Overview } from './console-protocol.ts';

/** The pause between surveys grows with their cost, so that an open console takes little of the engine's time. */
const PAUSE_MS = { min: 1_000, perLock: 1, perSurveyMs: 4 };
const TOP = 5;
const ROWS_MAX = 1_000;

interface Scope {
  readonly context: ClientContext;
  readonly guards: readonly WorkSource[] | undefined;
}

const latest = new WeakMap<object, { readonly result: Promise<Survey>; untilMs: number }>();

/** Two consoles of one client may show different databases. Each has its own list of guards. */
function keyOf({ context, guards }: Scope): object {
  return guards?.length ? guards : context;
}

export async function readOverview(scope: Scope, hasQueues: boolean): Promise<Overview> {
  const { clock } = scope.context;
  const known = latest.get(keyOf(scope));
  const shared = known && clock.now() < known.untilMs ? known : startSurvey(scope);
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
    deadlocked: findings.flatMap(({ cycle = [] }) => cycle.map(({ name }) => name)),
  };
}

/** After an action, whose effect the page should show at once. */
export function forgetSurvey(scope: Scope): void {
  latest.delete(keyOf(scope));
}

function startSurvey(scope: Scope) {
  const { context, guards } = scope;
  const { clock } = context;
  const beganMs = clock.now();
  const shared = { result: survey(context, { guards }), untilMs: Number.POSITIVE_INFINITY };
  const keep = (ms: number): void => {
    shared.untilMs = clock.now() + Math.max(PAUSE_MS.min, ms);
  };
  shared.result.then(
    ({ queues }) =>
      keep(queues.length * PAUSE_MS.perLock + (clock.now() - beganMs) * PAUSE_MS.perSurveyMs),
    () => keep(0),
  );
  latest.set(keyOf(scope), shared);
  return shared;
}
