/** What needs attention, with a card for each kind of finding. */
import type { JSX } from 'preact';
import type { CycleStep } from '../../../holdfast/src/client/survey/deadlocks.ts';
import { ADVICE, type FindingKind } from '../../../holdfast/src/client/survey/findings.ts';
import type { Trouble } from '../../../holdfast/src/http/console-protocol.ts';
import { linkTo } from '../navigation.ts';
import type { Page } from '../route.ts';

const KINDS: Readonly<Record<FindingKind, readonly [title: string, page: Page, plural?: string]>> =
  {
    deadlock: ['Possible deadlock', 'queue'],
    'effect-in-doubt': ['Effect in doubt', 'effects', 'effects in doubt'],
    'late-answer': ['Late answer', 'effects'],
    'failed-job': ['Failed job', 'jobs'],
    'stalled-job': ['Stalled job', 'jobs'],
    'refused-write': ['Refused write', 'refusals'],
    'failing-schedule': ['Failing schedule', 'schedules'],
    'overdue-schedule': ['Overdue schedule', 'schedules'],
    'long-wait': ['Long wait', 'queue'],
    'hot-lock': ['Hot lock', 'queue'],
  };

export function TroubleCard({ count, first }: Trouble): JSX.Element {
  const { kind } = first[0]!;
  const [title, page, plural = `${title.toLowerCase()}s`] = KINDS[kind];
  return (
    <section class={`card trouble ${kind}`}>
      <h2>{count > 1 ? `${count} ${plural}` : title}</h2>
      <ul class="plain">
        {first.map(({ name, text, cycle }, at) => (
          <li key={at}>
            {cycle ? (
              <Cycle steps={cycle} text={text} />
            ) : (
              <a href={linkTo(page, page === 'refusals' ? '' : name)}>{text}</a>
            )}
          </li>
        ))}
        {count > first.length && (
          <li>
            and {count - first.length} more, which <code>holdfast doctor</code> lists
          </li>
        )}
      </ul>
      <p class="faint">{ADVICE[kind]}</p>
    </section>
  );
}

/** The style sheet draws the arrows, so that long names can wrap. */
function Cycle({
  steps,
  text,
}: {
  readonly steps: readonly CycleStep[];
  readonly text: string;
}): JSX.Element {
  return (
    <ol class="cycle" aria-label={text}>
      {steps.map(({ name, holder }) => (
        <li key={name}>
          <a href={linkTo('queue', name)}>{name}</a>
          <span>
            is held by <b>{holder}</b>, which waits for
          </span>
        </li>
      ))}
    </ol>
  );
}
