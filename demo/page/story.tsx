/** One story: its buttons, its verdict, what the workers wrote, and its timeline and log. */
import type { JSX } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import { countSharedDigits, TOKEN_PATTERN } from '../../packages/console/src/token-digits.ts';
import { Tokens } from '../../packages/console/src/tokens.tsx';
import type { RunState, Step, StoryState, Write } from '../protocol.ts';
import { isReachable, press } from './state.ts';
import { Timeline } from './timeline.tsx';

export function Story({ story }: { story: StoryState }): JSX.Element {
  const { title, summary, button, unprotectedButton, run } = story;
  const isEnabled = isReachable.value && story.canStart;
  return (
    <section class="story" aria-label={title} data-status={run?.status ?? 'new'}>
      <h2>{title}</h2>
      <p>{summary}</p>
      <div class="buttons">
        <Button label={button} isEnabled={isEnabled} />
        {unprotectedButton && <Button label={unprotectedButton} isEnabled={isEnabled} />}
      </div>
      {run ? <Run key={run.startedAtMs} story={story} run={run} /> : <Preview />}
    </section>
  );
}

function Button({ label, isEnabled }: { label: string; isEnabled: boolean }): JSX.Element {
  return (
    // We use `aria-disabled`, because a `disabled` button would lose the keyboard focus.
    <button type="button" aria-disabled={!isEnabled} onClick={() => isEnabled && void press(label)}>
      {label}
    </button>
  );
}

/** Shows where the story will play out, before it has ever run. */
function Preview(): JSX.Element {
  const run = { steps: [], writes: [], startedAtMs: 0, updatedAtMs: 0 };
  return (
    <>
      <p class="banner faint">Click a button to start. The story takes about ten seconds.</p>
      <Timeline run={run} shared={undefined} />
    </>
  );
}

function Run({ story, run }: { story: StoryState; run: RunState }): JSX.Element {
  const tokens = run.steps.flatMap(({ text }) => text.match(TOKEN_PATTERN) ?? []).map(Number);
  const shared = countSharedDigits(tokens);
  const top = useRef<HTMLDivElement>(null);
  // On a phone, the banner and the picture start out below the fold.
  useEffect(() => top.current?.scrollIntoView({ block: 'nearest' }), [run.status]);
  return (
    <>
      <div class="picture" ref={top}>
        <Banner run={run} shared={shared} />
        <Timeline run={run} shared={shared} />
        <h3>{story.resource}</h3>
        <Writes writes={run.writes} />
      </div>
      <h3>
        What happened <a href={`console/${story.consolePage}`}>Open in the console</a>
      </h3>
      <ol class="log">
        {run.steps.map((step, index) => (
          <li key={index} data-rejected={step.isRejectedWrite}>
            <time class="faint">{((step.atMs - run.startedAtMs) / 1_000).toFixed(1)} s</time>
            <span>
              <Tokens text={describe(step)} shared={shared} />
            </span>
          </li>
        ))}
      </ol>
    </>
  );
}

/** Shows the latest step while the story runs, and then its verdict. */
function Banner({ run, shared }: { run: RunState; shared: number | undefined }): JSX.Element {
  const { verdict, steps, choices } = run;
  const latest = steps.at(-1);
  return (
    <div class="banner" role="status" data-outcome={verdict?.outcome}>
      {verdict ? (
        <>
          <strong>{verdict.headline}</strong>
          <p>{verdict.explanation}</p>
        </>
      ) : (
        <p>{latest && <Tokens text={describe(latest)} shared={shared} />}</p>
      )}
      {choices.length > 0 && (
        <div class="buttons">
          {choices.map((choice) => (
            <Button key={choice} label={choice} isEnabled />
          ))}
        </div>
      )}
    </div>
  );
}

function Writes({ writes }: { writes: readonly Write[] }): JSX.Element {
  if (writes.length === 0) return <p class="faint">None yet.</p>;
  return (
    <ul class="writes">
      {[...Map.groupBy(writes, ({ item }) => item)].map(([item, copies]) => (
        <li key={item} data-duplicate={copies.length > 1}>
          <b>{item}</b>
          <span>{copies.length > 1 ? `${copies.length} times` : copies[0]!.worker}</span>
        </li>
      ))}
    </ul>
  );
}

function describe({ worker, text }: Step): string {
  return worker ? `${worker} ${text}` : text;
}
