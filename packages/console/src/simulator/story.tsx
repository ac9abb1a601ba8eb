/**
 * A stale write, step by step: a frozen worker writes after its lock has expired. The same run
 * plays with and without a guard.
 */
import { useSignal } from '@preact/signals';
import { Fragment, type JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { PAUSE, staleWrite } from '../../../simulator/src/examples/stale-write.ts';
import { simulate } from '../../../simulator/src/simulate.ts';
import { drawTrace, type Period, type Picture } from './picture.ts';

const WORKERS = [1, 2];
const LENGTH_MS = 2_900;
const RESUMED_MS = PAUSE.atMs + PAUSE.forMs;

interface Bar extends Period {
  readonly kind: string;
  readonly text: string;
}

interface Lane {
  /** The first part of the row's label, such as "Worker." It's hidden on phones. */
  readonly about: string;
  readonly name: string;
  readonly bars: readonly Bar[];
}

const nameOf = (worker: number): string => (worker === WORKERS[0] ? 'A' : 'B');

function makeLanes({ periods, writes }: Pick<Picture, 'periods' | 'writes'>): Lane[] {
  const workers = WORKERS.map((worker) => {
    const name = nameOf(worker);
    const bars = periods
      .filter(({ member }) => member === worker)
      .map(({ state, fromMs, toMs, token }) => {
        const text = { holds: `lock ${token}`, paused: 'frozen', waits: '', crashed: '' }[state];
        return { kind: `${state} by-${name}`, fromMs, toMs, text };
      });
    return { about: 'Worker', name, bars };
  });
  workers[0]!.bars.push({ kind: '', fromMs: RESUMED_MS, toMs: LENGTH_MS, text: 'saves' });
  // Skip consecutive writes by the same worker, because they'd look the same. Each bar runs to the
  // end of the chart, and the next bar is drawn over it.
  const changes = writes.filter(({ member }, i) => member !== writes[i - 1]?.member);
  const contents = changes.map(({ atMs: fromMs, member, result }) => {
    const name = nameOf(member);
    const text = { accepted: `${name}'s text`, stale: 'old text', rejected: `rejects ${name}` };
    const kind = result === 'rejected' ? result : `by-${name} ${result}`;
    return { kind, fromMs, toMs: LENGTH_MS, text: text[result] };
  });
  return [...workers, { about: 'The', name: 'file', bars: contents }];
}

function run(checksTokens: boolean): Lane[] {
  const setup = staleWrite({ checksTokens });
  return makeLanes(drawTrace(simulate(setup, { untilMs: LENGTH_MS, isTraced: true }), setup));
}

const PANELS = [
  {
    title: 'Without a guard',
    lanes: run(false),
    verdict: "The file accepts the old text. B's changes are lost, and nothing reports an error.",
  },
  {
    title: 'With a guard',
    lanes: run(true),
    verdict:
      "The guard has already seen lock 2, so it rejects the write from lock 1. B's changes are safe.",
  },
];

/** Each step's caption, and the simulated time that the step plays up to. */
const STEPS: readonly (readonly [text: string, untilMs: number])[] = [
  ['Worker A gets the lock and saves its text.', PAUSE.atMs],
  ['A freezes partway through, like a laptop with its lid closed.', 1_300],
  ["A's lock expires. Worker B acquires it and saves its own text.", RESUMED_MS],
  ['A wakes up with no idea that time has passed, and saves its old text.', LENGTH_MS],
];
const MOVE_MS = 2_200;
/** Each step pauses long enough to be read. */
const STEP_MS = 4_200;

const isCalm = matchMedia('(prefers-reduced-motion: reduce)');

/** Converts the time since playback started to the simulated time that should be shown. */
function timeShown(playedMs: number): number {
  const step = Math.floor(playedMs / STEP_MS);
  const fromMs = STEPS[step - 1]?.[1] ?? 0;
  const toMs = STEPS[step]?.[1] ?? LENGTH_MS;
  const part = isCalm.matches ? 1 : Math.min(1, (playedMs % STEP_MS) / MOVE_MS);
  return fromMs + (toMs - fromMs) * part;
}

export function Story(): JSX.Element {
  const playedMs = useSignal<number | undefined>(undefined);
  const isPlaying = playedMs.value !== undefined;
  useEffect(() => {
    if (!isPlaying) return;
    const startMs = performance.now();
    const show = (nowMs: number): void => {
      const ms = Math.max(0, nowMs - startMs);
      playedMs.value = ms < STEPS.length * STEP_MS ? ms : undefined;
      frame = requestAnimationFrame(show);
    };
    let frame = requestAnimationFrame(show);
    return () => cancelAnimationFrame(frame);
  }, [isPlaying]);
  const atMs = isPlaying ? timeShown(playedMs.value!) : LENGTH_MS;
  const current = isPlaying ? Math.floor(playedMs.value! / STEP_MS) : undefined;
  return (
    <article class={isPlaying ? 'story playing' : 'story'}>
      <h1>A lock alone doesn't protect your data</h1>
      <p>
        Two workers share a file, and only the one holding the lock may write to it. The lock
        expires if its holder is unresponsive for one second, so that a crash can't block the other
        worker.
      </p>
      <button
        type="button"
        class="primary"
        onClick={() => {
          playedMs.value = isPlaying ? undefined : 0;
        }}
      >
        {isPlaying ? 'Stop' : 'Watch what goes wrong'}
      </button>
      <ol class="steps">
        {STEPS.map(([text], i) => (
          <li
            key={text}
            aria-current={i === current ? 'step' : undefined}
            class={current !== undefined && i > current ? 'later' : ''}
          >
            <b>{i + 1}</b> {text}
          </li>
        ))}
      </ol>
      <div class="panels">
        {PANELS.map((panel) => (
          <Panel key={panel.title} {...panel} atMs={atMs} />
        ))}
      </div>
      <h2>What is the guard?</h2>
      <p>
        It's a single comparison, made where the data lives. Every lock comes with a{' '}
        <b>fencing token</b>, a number that increases with each new holder. The guard remembers the
        highest token it has seen, and rejects any write with a lower one. No clock, timeout, or
        extra check in the worker can replace it, because a worker can freeze right after any check.
      </p>
      <p>
        <a href="#/run">Break it yourself</a>: pause, crash, and partition the members of other
        systems, with other algorithms.
      </p>
    </article>
  );
}

function Panel(props: (typeof PANELS)[number] & { readonly atMs: number }): JSX.Element {
  const { title, lanes, verdict, atMs } = props;
  return (
    <section class="panel">
      <h2>{title}</h2>
      <div class="lanes" aria-hidden="true">
        {lanes.map(({ about, name, bars }) => (
          <Fragment key={name}>
            <span>
              <span class="wide">{about} </span>
              {name}
            </span>
            <div class="lane">
              {bars
                .filter(({ fromMs }) => fromMs < atMs)
                .map(({ kind, fromMs, toMs, text }) => (
                  <span
                    key={`${kind} ${fromMs}`}
                    class={`bar ${kind}`}
                    style={{ left: percent(fromMs), width: percent(Math.min(toMs, atMs) - fromMs) }}
                  >
                    {text}
                  </span>
                ))}
            </div>
          </Fragment>
        ))}
      </div>
      <p class={atMs < LENGTH_MS ? 'verdict later' : 'verdict'}>{verdict}</p>
    </section>
  );
}

const percent = (ms: number): string => `${(ms / LENGTH_MS) * 100}%`;
