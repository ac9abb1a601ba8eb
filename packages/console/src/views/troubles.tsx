/** What needs attention, with a card for each kind of finding. */
import type { JSX } from 'preact';
import type { Trouble } from '../../../holdfast/src/operator/console/protocol.ts';
import type { CycleStep } from '../../../holdfast/src/operator/diagnosis/deadlocks.ts';
import {
  ADVICE,
  type Finding,
  type FindingKind,
  type Remedy,
} from '../../../holdfast/src/operator/diagnosis/findings.ts';
import { ActionButton, BulkRetryButton, IfAllowed, useAction } from '../actions.tsx';
import { program } from '../api.ts';
import { linkTo, linkToOrderingKey } from '../navigation.ts';
import type { Page } from '../route.ts';

/**
 * The title of each kind of finding, and the page that it links to. Findings about jobs and effects
 * have buttons instead of a page. Their titles don't get a count, because one finding can cover
 * many jobs or effects.
 */
const KINDS: Readonly<Record<FindingKind, readonly [title: string, page?: Page]>> = {
  deadlock: ['Possible deadlock', 'queue'],
  'effect-in-doubt': ['Effects in doubt'],
  'blocked-key': ['Blocked ordering keys'],
  'unfinished-effect': ['Unfinished effects'],
  'late-response': ['Late responses'],
  'failed-job': ['Failed jobs'],
  'in-doubt-job': ['Jobs in doubt'],
  'stalled-job': ['Stalled jobs'],
  'no-worker': ['Jobs with no worker'],
  'rejected-write': ['Rejected write', 'rejections'],
  'failing-leader': ['Failing leader', 'queue'],
  'failing-schedule': ['Failing schedule', 'schedules'],
  'overdue-schedule': ['Overdue schedule', 'schedules'],
  'long-wait': ['Long wait', 'queue'],
  'hot-lock': ['Hot lock', 'queue'],
};

export function TroubleCard({ count, first }: Trouble): JSX.Element {
  const { kind } = first[0]!;
  const [title, page] = KINDS[kind];
  return (
    <section class={`card trouble ${kind}`}>
      <h2>{count > 1 && page ? `${count} ${title.toLowerCase()}s` : title}</h2>
      <ul class="plain">
        {first.map((finding, at) => (
          <li key={`${at} ${finding.name}`}>
            {page ? <LinkedFinding {...finding} page={page} /> : <JobFinding {...finding} />}
          </li>
        ))}
        {count > first.length && (
          <li>
            and {count - first.length} more, which <code>{program.value} doctor</code> lists
          </li>
        )}
      </ul>
      <p class="faint">{ADVICE[kind]}</p>
    </section>
  );
}

function LinkedFinding({
  name,
  text,
  cycle,
  page,
}: Finding & { readonly page: Page }): JSX.Element {
  if (cycle) return <Cycle steps={cycle} text={text} />;
  return <a href={linkTo(page, page === 'rejections' ? '' : name)}>{text}</a>;
}

function JobFinding({ text, error, note, remedies = [] }: Finding): JSX.Element {
  return (
    <>
      <p>{text}</p>
      {/* For an effect, this is only the error's name, and a plain "Error" isn't useful. */}
      {error && error !== 'Error' && <code>{error}</code>}
      {note && <p class="note">{note}</p>}
      <div class="tools">
        {remedies.map((remedy) => (
          <RemedyControl key={remedy.action} remedy={remedy} />
        ))}
      </div>
    </>
  );
}

function RemedyControl({ remedy }: { readonly remedy: Remedy }): JSX.Element {
  const [outcome, start] = useAction();
  switch (remedy.action) {
    case 'list-jobs':
      return (
        <a href={linkTo('jobs', '', { name: remedy.name, state: remedy.state })}>View the jobs</a>
      );
    case 'list-key':
      return <a href={linkToOrderingKey(remedy.name, remedy.orderingKey)}>View the key's jobs</a>;
    case 'list-effects':
      return <a href={linkTo('effects')}>View the effects</a>;
    case 'show-effect':
      return (
        <a class="main-action" href={linkTo('effects', remedy.id)}>
          Resolve the effect
        </a>
      );
    default: {
      const { action, ...query } = remedy;
      return (
        <IfAllowed hidesData>
          {action === 'retry-failed' ? (
            <BulkRetryButton label="Retry all" action={action} query={query} start={start} />
          ) : (
            <ActionButton label="Restart this job" action={action} query={query} start={start} />
          )}
          <output>{outcome}</output>
        </IfAllowed>
      );
    }
  }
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
