/**
 * The card in which you resolve an effect. It appears on the effect's page and on its job's page.
 */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';
import type { EffectDetails, EffectReport } from '../../../holdfast/src/model/jobs.ts';
import { adviseOnEffect, DECISIONS, type Decision } from '../../../holdfast/src/operator/advice.ts';
import { IfAllowed, repair, useAction } from '../actions.tsx';
import { read } from '../api.ts';
import { formatDateTime } from '../clock.ts';
import { linkTo, route } from '../navigation.ts';
import type { Column } from '../parts.tsx';
import { HiddenData, jsonCell } from './records.tsx';

interface EffectProps {
  readonly effect: EffectReport;
}

const HEADINGS: Readonly<Record<EffectReport['state'], string>> = {
  'in-doubt': 'Did this call go through?',
  calling: 'This call is in progress',
  'call-again': 'This call may be made again',
  responded: 'This call has a response',
  'late-response': 'A response arrived late',
  abandoned: 'This effect was abandoned',
  completed: 'This call went through',
  unused: 'This call had no effect',
};

const DATA: readonly Column<EffectDetails>[] = [
  { title: 'Error', cell: ({ errorDetail }) => errorDetail && <pre>{errorDetail}</pre> },
  { title: 'Payload', cell: ({ payload }) => jsonCell(payload) },
  {
    title: 'Responses',
    cell: ({ responses }) => (responses.length > 0 ? jsonCell(responses) : undefined),
  },
  { title: 'Result', cell: ({ result }) => (result === undefined ? undefined : jsonCell(result)) },
];

export function needsDecision({ state, needsIntervention }: EffectReport): boolean {
  return needsIntervention || state === 'in-doubt' || state === 'abandoned';
}

export function Resolution({ effect }: EffectProps): JSX.Element {
  const { id, state, error, version } = effect;
  const advice = adviseOnEffect(effect);
  const hasError = error !== undefined && state !== 'completed';
  return (
    <section class={needsDecision(effect) ? 'card resolution urgent' : 'card resolution'}>
      <h2>{HEADINGS[state]}</h2>
      <Summary effect={effect} />
      {advice && <p>{advice}</p>}
      <IfAllowed hidesData>
        <HiddenData
          key={version}
          label={hasError ? 'the error message and payload' : 'the payload and response'}
          read={() => read('effect-data', { id })}
          columns={DATA}
        />
        <Deciding effect={effect} />
      </IfAllowed>
    </section>
  );
}

function Summary({ effect }: EffectProps): JSX.Element {
  const { id, state, holder, error, calls, firstCalledAtMs } = effect;
  const ending = error ? 'threw an error' : 'never reported back';
  return (
    <p class="links">
      {route.value.page === 'effects' ? <b>{id}</b> : <a href={linkTo('effects', id)}>{id}</a>} was{' '}
      {calls > 1 && 'first '}called on {formatDateTime(firstCalledAtMs)}.{' '}
      {state === 'in-doubt' &&
        `The call from ${holder} ${ending}, so Holdfast can't tell whether it happened.`}
    </p>
  );
}

/**
 * The page keeps polling while you check with the provider. What you learn there may not apply to a
 * newer version of the effect, so the form is tied to one version, and it takes a click to move on
 * to the next.
 */
function Deciding({ effect }: EffectProps): JSX.Element {
  const { id, version, actions } = effect;
  const firstVersion = useRef<string | undefined>(undefined);
  if (needsDecision(effect)) firstVersion.current ??= version;
  const reviewedVersion = useSignal<string | undefined>(undefined);
  const formVersion = reviewedVersion.value ?? firstVersion.current;
  const [outcome, start] = useAction();
  const decide = (decision: string, response?: string): void =>
    void start(() => repair('resolve-effect', { id, decision, version }, response));
  const review = async (): Promise<string> => {
    reviewedVersion.value = version;
    return '';
  };
  const isUrgent = effect.state === 'in-doubt' || effect.needsIntervention;
  return (
    <>
      {version === formVersion && actions.length > 0 && (
        <DecisionForm effect={effect} onDecide={decide} />
      )}
      <output>{outcome}</output>
      {version !== formVersion && actions.length > 0 && (
        <p class="tools">
          {isUrgent && 'This effect has changed, so what the provider told you may be out of date.'}
          <button type="button" onClick={() => void start(review)}>
            {isUrgent ? 'Review it again' : 'Change the outcome…'}
          </button>
        </p>
      )}
    </>
  );
}

/** The form that resolves an effect. Its response field has no `name`, to keep it out of URLs. */
function DecisionForm({
  effect,
  onDecide,
}: EffectProps & {
  readonly onDecide: (decision: string, response?: string) => void;
}): JSX.Element {
  const decision = useSignal<Decision | ''>('');
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    onDecide(decision.value, (event.target as HTMLFormElement).querySelector('textarea')?.value);
  };
  return (
    <form class="decision" onSubmit={submit}>
      {effect.actions.map((action) => (
        <div key={action} class="option">
          <label>
            <input
              type="radio"
              name="decision"
              required
              onChange={() => {
                decision.value = action;
              }}
            />
            {DECISIONS[action]}
          </label>
          {action === decision.value && <FollowUp effect={effect} decision={action} />}
        </div>
      ))}
      <button type="submit" class="main-action">
        Resolve
      </button>
    </form>
  );
}

function FollowUp({
  effect,
  decision,
}: EffectProps & { readonly decision: Decision }): JSX.Element | null {
  if (decision === 'response')
    return (
      <label class="follow-up">
        <span>
          The provider's response, as JSON. Your code receives it as the call's result, so enter{' '}
          <code>null</code> if it doesn't use one.
        </span>
        <textarea required rows={3} autocomplete="off" spellcheck={false} />
      </label>
    );
  if (decision !== 'call-again' || !effect.mayStillCall) return null;
  return (
    <label class="follow-up">
      <input type="checkbox" required />
      {effect.holder} had already exited when I checked with the provider
    </label>
  );
}
