/** Draws what each worker was doing over time, with a mark for each of its writes. */
import type { JSX } from 'preact';
import { TOKEN_PATTERN } from '../../packages/console/src/token-digits.ts';
import type { RunState, Write } from '../protocol.ts';
import { WORKERS } from '../settings.ts';

/** Most stories take about this long, so the timeline rarely has to shrink while one runs. */
const SPAN_MS_MIN = 9_000;
/** The most time that the timeline spends on one wait, such as the wait for a visitor's answer. */
const GAP_MS_MAX = 6_000;

type Events = Pick<RunState, 'steps' | 'writes' | 'startedAtMs' | 'updatedAtMs'>;

/** `shared` is the number of leading digits that the run's fencing tokens have in common. */
export function Timeline({
  run,
  shared,
}: {
  run: Events;
  shared: number | undefined;
}): JSX.Element {
  const shorten = (token: string) => `…${token.slice(shared ?? -6)}`;
  const toPercent = createScale(run);
  return (
    // The log below the timeline has the same information.
    <div class="timeline" aria-hidden="true">
      {WORKERS.map((worker) => [
        <b key={worker}>{worker}</b>,
        <Lane
          key={`${worker} lane`}
          worker={worker}
          run={run}
          toPercent={toPercent}
          shorten={shorten}
        />,
      ])}
      <p class="legend faint">
        <span>
          <i class="mark write" /> write
        </span>
        {run.steps.some(({ isRejectedWrite }) => isRejectedWrite) && (
          <span>
            <i class="mark rejected" /> stale write, rejected
          </span>
        )}
        {run.writes.some((write) => isDuplicate(write, run)) && (
          <span>
            <i class="mark duplicate" /> duplicate write
          </span>
        )}
      </p>
    </div>
  );
}

function Lane(props: {
  worker: string;
  run: Events;
  toPercent: (ms: number) => number;
  shorten: (token: string) => string;
}): JSX.Element {
  const { worker, run, toPercent, shorten } = props;
  const steps = run.steps.filter((step) => step.worker === worker);
  const changes = steps.filter(({ activity }) => activity);
  const at = (ms: number) => ({ left: `${toPercent(ms)}%` });
  return (
    <div class="lane">
      {changes.map(({ atMs, activity }, index) => {
        const width = toPercent(changes[index + 1]?.atMs ?? run.updatedAtMs) - toPercent(atMs);
        return (
          <span key={index} class={activity!.kind} style={{ ...at(atMs), width: `${width}%` }}>
            <span class="label">{activity!.label?.replace(TOKEN_PATTERN, shorten)}</span>
          </span>
        );
      })}
      {steps.map(
        ({ atMs, isRejectedWrite }, index) =>
          isRejectedWrite && <i key={`step ${index}`} class="mark rejected" style={at(atMs)} />,
      )}
      {run.writes.map(
        (write, index) =>
          write.worker === worker && (
            <i
              key={`write ${index}`}
              class={`mark ${isDuplicate(write, run) ? 'duplicate' : 'write'}`}
              style={at(write.atMs)}
            />
          ),
      )}
    </div>
  );
}

function isDuplicate(write: Write, { writes }: Events): boolean {
  return writes.some((other) => other !== write && other.item === write.item);
}

/** Returns a function that converts a time to a percentage of the timeline's width. */
function createScale({ startedAtMs, updatedAtMs, steps, writes }: Events): (ms: number) => number {
  const times = [...steps, ...writes].map(({ atMs }) => atMs).sort((a, b) => a - b);
  const measure = (ms: number): number => {
    const stops = [startedAtMs, ...times.filter((time) => time < ms), ms];
    return stops.slice(1).reduce((sum, stop, i) => sum + Math.min(stop - stops[i]!, GAP_MS_MAX), 0);
  };
  const spanMs = Math.max(SPAN_MS_MIN, measure(Math.max(updatedAtMs, ...times)));
  return (ms) => (100 * measure(ms)) / spanMs;
}
