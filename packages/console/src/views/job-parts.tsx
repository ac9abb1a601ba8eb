/** What the pages of jobs and of effects have in common: a list in pages, and the facts and data of one item. */
import { useSignal } from '@preact/signals';
import { type ComponentChildren, Fragment, type JSX } from 'preact';
import type { ReportPage } from '../../../holdfast/src/model/jobs.ts';
import { useAction } from '../actions.tsx';
import { linkTo, route } from '../navigation.ts';
import { Ago, type Column, Table } from '../parts.tsx';
import type { Polled } from '../polling.ts';

export const UPDATED: Column<{ readonly updatedAtMs: number }> = {
  title: 'updated',
  cell: ({ updatedAtMs }) => (
    <>
      <Ago ms={updatedAtMs} /> ago
    </>
  ),
  width: '6rem',
};

/** The position in the list is a part of the route, so the browser's Back button leads to the previous page. */
export function PagedTable<T>(props: {
  readonly polled: Polled<ReportPage<T>>;
  readonly columns: readonly Column<T>[];
  readonly open: (row: T) => string;
  readonly empty: string;
}): JSX.Element {
  const { answer, error } = props.polled;
  const { page, query: { after, ...filter } = {} } = route.value;
  return (
    <>
      <ReadError of={props.polled} />
      <Table
        wraps
        columns={props.columns}
        rows={answer?.items ?? []}
        id={props.open}
        open={props.open}
        empty={error ? 'Not known.' : answer ? props.empty : 'Reading …'}
      />
      <p class="tools links">
        {after && <a href={linkTo(page, '', filter)}>First page</a>}
        {answer?.next && (
          <a href={linkTo(page, '', { ...filter, after: answer.next })}>Next page</a>
        )}
      </p>
    </>
  );
}

export function ReadError({
  of: { answer, error },
}: {
  readonly of: Polled<unknown>;
}): JSX.Element | null {
  if (!error) return null;
  return (
    <p role="alert">
      {answer ? 'This page is out of date' : 'This page cannot be read'}: {error.message}
    </p>
  );
}

/** Leaves out the columns without a value. */
export function Facts<T>({
  row,
  columns,
}: {
  readonly row: T;
  readonly columns: readonly Column<T>[];
}): JSX.Element {
  return (
    <dl class="facts links">
      {columns
        .filter(({ cell }) => cell(row) !== undefined)
        .map(({ title, cell }) => (
          <Fragment key={title}>
            <dt>{title}</dt>
            <dd>{cell(row)}</dd>
          </Fragment>
        ))}
    </dl>
  );
}

export function Advice({ text }: { readonly text: string | undefined }): JSX.Element | null {
  return text ? <p class="notice">{text}</p> : null;
}

/** Data that may be personal or secret. The page does not even request it before a click. */
export function HiddenData<T>(props: {
  readonly label: string;
  readonly read: () => Promise<T>;
  readonly columns: readonly Column<T>[];
}): JSX.Element {
  const data = useSignal<T | undefined>(undefined);
  const [outcome, start] = useAction();
  const toggle = async (): Promise<string> => {
    data.value = data.value ? undefined : await props.read();
    return '';
  };
  return (
    <>
      <div class="tools">
        <button type="button" onClick={() => void start(toggle)}>
          {data.value ? 'Hide' : 'Show'} {props.label}
        </button>
        <output>{outcome}</output>
      </div>
      {data.value && <Facts row={data.value} columns={props.columns} />}
    </>
  );
}

export function jsonCell(value: unknown): ComponentChildren {
  return <pre>{JSON.stringify(value, null, 2) ?? 'none'}</pre>;
}
