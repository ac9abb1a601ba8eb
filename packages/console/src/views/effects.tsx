/** The page of open effects, where a person resolves one that is in doubt. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import type { EffectRow } from '../../../holdfast/src/client/survey/work-rows.ts';
import { act } from '../api.ts';
import type { Column } from '../parts.tsx';
import { type ControlProps, WorkPage } from './work.tsx';

const COLUMNS: readonly Column<EffectRow>[] = [
  { title: 'key', cell: ({ key }) => <code>{key}</code>, width: '2fr' },
  {
    title: 'first call',
    cell: ({ firstCalledAtMs }) => new Date(firstCalledAtMs).toLocaleString(),
    width: '11.5rem',
    isWide: true,
  },
  { title: 'attempts', cell: ({ attempts }) => attempts, width: '4rem', isWide: true },
];

const DECISIONS = {
  answer: 'It has happened: store its answer',
  'call-again': 'It has not happened: allow another call',
  abandon: 'Abandon it: never call again',
};

export function Effects(): JSX.Element {
  return (
    <WorkPage
      kind="effect"
      select={({ effects }) => effects}
      columns={COLUMNS}
      empty="No effect is open. Programs make them with db.effect(…)."
      Control={Control}
    />
  );
}

function Control({ row, start }: ControlProps<EffectRow>): JSX.Element | null {
  const resolve = (decision: string, answer?: string): void =>
    void start(async () => {
      await act(
        'resolve-effect',
        { name: row.id, database: `${row.database}`, attempts: `${row.attempts}`, decision },
        answer,
      );
      return 'The effect is resolved.';
    });
  // A decision on one attempt must not stay in the form for the next one.
  if (row.state === 'in-doubt') return <Decision key={row.attempts} onDecide={resolve} />;
  if (row.state !== 'late-answer') return null;
  return (
    <div class="tools">
      <button type="button" onClick={() => resolve('abandon')}>
        Abandon the late answer
      </button>
    </div>
  );
}

/** The field of the answer has no name, so that no browser can put it into a URL. */
function Decision({
  onDecide,
}: {
  readonly onDecide: (decision: string, answer?: string) => void;
}): JSX.Element {
  const decision = useSignal('');
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    onDecide(decision.value, (event.target as HTMLFormElement).querySelector('textarea')?.value);
  };
  return (
    <form class="decision" onSubmit={submit}>
      {Object.entries(DECISIONS).map(([value, text]) => (
        <label key={value}>
          <input
            type="radio"
            name="decision"
            required
            onChange={() => {
              decision.value = value;
            }}
          />{' '}
          {text}
        </label>
      ))}
      {decision.value === 'answer' && (
        <label>
          The result of the call, as JSON
          <textarea required rows={4} cols={60} autocomplete="off" spellcheck={false} />
        </label>
      )}
      <button type="submit">Resolve</button>
    </form>
  );
}
