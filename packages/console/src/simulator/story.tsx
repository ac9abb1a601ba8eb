/** The late write, step by step: a worker that was frozen writes too late. One run, without and with a guard at the file. */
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
  /** Left out on a phone. */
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
  // A second write of the same worker changes nothing that is worth showing. Each bar covers the rest of the one before.
  const changes = writes.filter(({ member }, i) => member !== writes[i - 1]?.member);
  const contents = changes.map(({ atMs: fromMs, member, result }) => {
    const name = nameOf(member);
    const text = { accepted: `text of ${name}`, stale: 'old text', rejected: `refuses ${name}` };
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
    verdict: 'The file takes the old text. The work of B is lost, and no program reports an error.',
  },
  {
    title: 'With a guard',
    lanes: run(true),
    verdict:
      'The guard has already seen lock number 2, so it refuses number 1. The work of B is safe.',
  },
];

/** Each sentence, and how far the run is shown with it. */
const STEPS: readonly (readonly [text: string, untilMs: number])[] = [
  ['Worker A gets the lock and saves its text.', PAUSE.atMs],
  ['A freezes in the middle of its work, like a laptop that is closed.', 1_300],
  ['The lock of A has run out. Worker B gets it, and saves its own text.', RESUMED_MS],
  ['A wakes up. It does not know that time has passed, and saves its old text.', LENGTH_MS],
];
const MOVE_MS = 2_200;
/** Each step stands still for a while, so that there is time to read. */
const STEP_MS = 4_200;

const isCalm = matchMedia('(prefers-reduced-motion: reduce)');

/** Where the run is shown `playedMs` after its start. */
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
      <h1>A lock alone does not protect your data</h1>
      <p>
        Two workers write to the same file. Only the one that has the lock may write. If a worker is
        silent for one second, its lock runs out, so that a crash does not block the other worker.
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
        One comparison, made where the data is. Every lock comes with a number, and each new lock
        has a higher one. The guard remembers the highest number that it has seen, and refuses every
        write with a lower one. No clock, timeout or second check in the worker can replace it,
        because a worker can freeze after any check. Engineers call this number a{' '}
        <b>fencing token</b>.
      </p>
      <p>
        <a href="#/run">Break it yourself</a>: pause, crash and separate the members of other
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
