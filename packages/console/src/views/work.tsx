/** What the pages of jobs and of effects have in common: a list, and the details of one id. */
import { type ComponentChildren, Fragment, type JSX } from 'preact';
import { ADVICE, WORK_FINDINGS } from '../../../holdfast/src/client/survey/findings.ts';
import type { EffectRow, JobRow } from '../../../holdfast/src/client/survey/work-rows.ts';
import type { Reads } from '../../../holdfast/src/http/console-protocol.ts';
import { IfAllowed, useAction } from '../actions.tsx';
import { about, actionCount, read } from '../api.ts';
import { linkTo, route } from '../navigation.ts';
import { Ago, type Column, Table } from '../parts.tsx';
import { usePolling } from '../polling.ts';

type Row = JobRow | EffectRow;

export interface ControlProps<T> {
  readonly row: T;
  /** The page shows the outcome, because an action may remove its row. */
  readonly start: ReturnType<typeof useAction>[1];
}

interface WorkProps<T> {
  readonly kind: 'job' | 'effect';
  readonly select: (work: Reads['work']) => readonly T[];
  readonly columns: readonly Column<T>[];
  readonly empty: string;
  readonly Control: (props: ControlProps<T>) => JSX.Element | null;
}

const ID: Column<Row> = { title: 'id', cell: ({ id }) => <b>{id}</b>, width: 'minmax(5rem, 2fr)' };
const DATABASE: Column<Row> = {
  title: 'database',
  cell: ({ database }) => database + 1,
  width: '4rem',
  isWide: true,
};
const STATE: Column<Row> = {
  title: 'state',
  cell: ({ state }) => <span class={WORK_FINDINGS[state] ? 'refused' : ''}>{state}</span>,
  width: '5.5rem',
};
const LAST: readonly Column<Row>[] = [
  {
    title: 'updated',
    cell: ({ updatedAtMs }) => (
      <>
        <Ago ms={updatedAtMs} /> ago
      </>
    ),
    width: '6rem',
  },
  { title: 'holder', cell: ({ holder }) => holder ?? '–', isWide: true },
  { title: 'last error', cell: ({ lastError }) => lastError ?? '–', width: '2fr', isWide: true },
];

export function WorkPage<T extends Row>({
  kind,
  select,
  Control,
  ...props
}: WorkProps<T>): JSX.Element {
  const { subject } = route.value;
  const databases = about.value?.databases ?? 0;
  const [outcome, start] = useAction();
  const { answer, error } = usePolling((stop) => read('work', {}, stop), [actionCount.value]);
  if (databases === 0) return <NoDatabase />;
  const rows = (answer ? select(answer) : []).filter(({ id }) => subject === '' || id === subject);
  const columns = [...(databases > 1 ? [DATABASE] : []), STATE, ...props.columns, ...LAST];
  const problem = error?.message ?? answer?.gaps.join('; ');
  const unknown = problem ? 'Not known.' : !answer && 'Reading …';
  return (
    <>
      {problem && <p role="alert">This page may be wrong: {problem}.</p>}
      {subject === '' ? (
        <Table
          columns={[ID, ...columns]}
          rows={rows}
          id={({ database, id }) => `${database} ${id}`}
          open={({ id }) => linkTo(`${kind}s`, id)}
          empty={unknown || props.empty}
        />
      ) : (
        <>
          <h1>{subject}</h1>
          {rows.length === 0 && <p class="faint">{unknown || `No open ${kind} has this id.`}</p>}
          {rows.map((row) => (
            <Details key={row.database} row={row} columns={columns}>
              <IfAllowed kind={kind} name={row.id}>
                <Control row={row} start={start} />
              </IfAllowed>
            </Details>
          ))}
          <output>{outcome}</output>
        </>
      )}
    </>
  );
}

function Details<T extends Row>({
  row,
  columns,
  children,
}: {
  readonly row: T;
  readonly columns: readonly Column<T>[];
  readonly children: ComponentChildren;
}): JSX.Element {
  const finding = WORK_FINDINGS[row.state];
  return (
    <>
      <dl class="facts">
        {columns.map(({ title, cell }) => (
          <Fragment key={title}>
            <dt>{title}</dt>
            <dd>{cell(row)}</dd>
          </Fragment>
        ))}
      </dl>
      {finding && <p class="notice">{ADVICE[finding]}</p>}
      {children}
    </>
  );
}

function NoDatabase(): JSX.Element {
  return (
    <p class="notice">
      Jobs and effects are kept in your database. Name it with{' '}
      <code>{about.value?.url ? '--database URL' : 'consoleHandler(hf, { guards: [db], … })'}</code>
      .
    </p>
  );
}
