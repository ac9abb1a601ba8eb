/** The list of open effects, and the page of one effect, where a person resolves it. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import type { EffectDetails, EffectReport } from '../../../holdfast/src/model/jobs.ts';
import { adviseOnEffect, DECISIONS } from '../../../holdfast/src/operator/advice.ts';
import { IfAllowed, repair, useAction } from '../actions.tsx';
import { actionCount, read } from '../api.ts';
import { linkTo, linkToJob, route } from '../navigation.ts';
import type { Column } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import {
  Advice,
  Facts,
  HiddenData,
  jsonCell,
  PagedTable,
  ReadError,
  UPDATED,
} from './job-parts.tsx';

const SUMMARY: readonly Column<EffectReport>[] = [
  {
    title: 'state',
    cell: ({ state, needsIntervention }) => (
      <span class={needsIntervention ? 'rejected' : ''}>{state}</span>
    ),
    width: '6rem',
  },
  {
    title: 'idempotency key',
    cell: ({ idempotencyKey }) => <code>{idempotencyKey}</code>,
    width: '20rem',
    isWide: true,
  },
  { title: 'calls', cell: ({ calls }) => calls, width: '2.5rem' },
  UPDATED,
  {
    title: 'last call',
    cell: ({ error, mayStillCall }) => (mayStillCall ? 'has not reported its end' : error),
    isWide: true,
  },
];
const COLUMNS: readonly Column<EffectReport>[] = [
  { title: 'id', cell: ({ id }) => <b>{id}</b>, width: '2fr' },
  ...SUMMARY,
];
const FACTS: readonly Column<EffectReport>[] = [
  ...SUMMARY,
  {
    title: 'first call',
    cell: ({ firstCalledAtMs }) => new Date(firstCalledAtMs).toLocaleString(),
  },
  { title: 'holder', cell: ({ holder }) => holder },
  {
    title: 'job',
    cell: ({ job }) => job && <a href={linkToJob(job)}>{`${job.name} ${job.id} (${job.state})`}</a>,
  },
];
const DATA: readonly Column<EffectDetails>[] = [
  { title: 'payload', cell: ({ payload }) => jsonCell(payload) },
  { title: 'unstored responses', cell: ({ responses }) => jsonCell(responses) },
  { title: 'result', cell: ({ result }) => jsonCell(result) },
  { title: 'error', cell: ({ errorDetail }) => errorDetail && <pre>{errorDetail}</pre> },
];

export function Effects(): JSX.Element {
  const { subject, query } = route.value;
  return subject === '' ? <EffectList after={query?.after ?? ''} /> : <EffectPage id={subject} />;
}

function EffectList({ after }: { readonly after: string }): JSX.Element {
  const polled = usePolling((stop) => read('effects', { after }, stop), [actionCount.value]);
  return (
    <PagedTable
      polled={polled}
      columns={COLUMNS}
      open={({ id }) => linkTo('effects', id)}
      empty="No effect is open. Programs make them with holdfast.effect(…)."
    />
  );
}

function EffectPage({ id }: { readonly id: string }): JSX.Element {
  const polled = usePolling((stop) => read('effect', { id }, stop), [actionCount.value]);
  const { answer: effect } = polled;
  return (
    <>
      <h1>{id}</h1>
      <ReadError of={polled} />
      {effect && (
        <>
          <Facts row={effect} columns={FACTS} />
          <Advice text={adviseOnEffect(effect)} />
          <IfAllowed kind="effect" name={id}>
            <Resolution effect={effect} />
            <HiddenData
              key={effect.version}
              label="payload, responses, and error"
              read={() => read('effect-data', { id })}
              columns={DATA}
            />
          </IfAllowed>
        </>
      )}
    </>
  );
}

/**
 * The page keeps polling while its user asks the provider. What the provider has said may not apply to a newer version, so
 * only a click moves on to that.
 */
function Resolution({ effect }: { readonly effect: EffectReport }): JSX.Element {
  const { id, version, actions } = effect;
  const seenVersion = useSignal(version);
  const [outcome, start] = useAction();
  const decide = (decision: string, response?: string): void =>
    void start(() =>
      repair('resolve-effect', { id, decision, version: seenVersion.value }, response),
    );
  const moveOn = async (): Promise<string> => {
    seenVersion.value = version;
    return '';
  };
  return (
    <>
      {actions.length > 0 &&
        (version === seenVersion.value ? (
          <Decision effect={effect} onDecide={decide} />
        ) : (
          <p class="tools">
            The effect has changed, so what the provider said earlier may be out of date.
            <button type="button" onClick={() => void start(moveOn)}>
              Decide on its present state
            </button>
          </p>
        ))}
      <output>{outcome}</output>
    </>
  );
}

/** The field of the response has no name, so that no browser can put it into a URL. */
function Decision({
  effect,
  onDecide,
}: {
  readonly effect: EffectReport;
  readonly onDecide: (decision: string, response?: string) => void;
}): JSX.Element {
  const decision = useSignal('');
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    onDecide(decision.value, (event.target as HTMLFormElement).querySelector('textarea')?.value);
  };
  return (
    <form class="decision" onSubmit={submit}>
      {effect.actions.map((action) => (
        <label key={action}>
          <input
            type="radio"
            name="decision"
            required
            onChange={() => {
              decision.value = action;
            }}
          />{' '}
          {DECISIONS[action]}
        </label>
      ))}
      {decision.value === 'response' && (
        <label>
          The result of the call, as JSON
          <textarea required rows={4} cols={60} autocomplete="off" spellcheck={false} />
        </label>
      )}
      {decision.value === 'call-again' && effect.mayStillCall && (
        <label>
          <input type="checkbox" required /> {effect.holder} had ended before I asked the provider
        </label>
      )}
      <button type="submit">Resolve</button>
    </form>
  );
}
