/**
 * What the pages for jobs and effects share: a paged list, a list of facts, and data that's hidden
 * until you ask for it.
 */
import { useSignal } from '@preact/signals';
import { type ComponentChildren, Fragment, type JSX } from 'preact';
import type { ReportPage } from '../../../holdfast/src/model/jobs.ts';
import { useAction } from '../actions.tsx';
import { linkTo, route } from '../navigation.ts';
import { type Column, Table } from '../parts.tsx';
import type { Polled } from '../polling.ts';

/**
 * The position in the list is part of the route, so the browser's Back button leads to the previous
 * page.
 */
export function PagedTable<T>(props: {
  readonly polled: Polled<ReportPage<T>>;
  readonly columns: readonly Column<T>[];
  readonly open: (row: T) => string;
  readonly empty: ComponentChildren;
}): JSX.Element {
  const { response, error } = props.polled;
  const { page, query: { after, ...filter } = {} } = route.value;
  return (
    <>
      <ReadError of={props.polled} />
      {(response || !error) && (
        <Table
          wraps
          columns={props.columns}
          rows={response?.items ?? []}
          id={props.open}
          open={props.open}
          empty={response ? props.empty : 'Loading…'}
        />
      )}
      {(after || response?.next) && (
        <p class="tools pager">
          {after && <a href={linkTo(page, '', filter)}>First page</a>}
          {response?.next && (
            <a href={linkTo(page, '', { ...filter, after: response.next })}>Next page</a>
          )}
        </p>
      )}
    </>
  );
}

export function ReadError({
  of: { response, error },
}: {
  readonly of: Polled<unknown>;
}): JSX.Element | null {
  if (!error) return null;
  return (
    <p role="alert">
      {response ? 'This page is out of date' : "Couldn't load this page"}: {error.message}
    </p>
  );
}

/** Leaves out the facts that have no value. */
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

/** Data that may be personal or secret. The page doesn't even request it until you click. */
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
    <div class="hidden-data">
      <div class="tools">
        <button type="button" onClick={() => void start(toggle)}>
          {data.value ? 'Hide' : 'Show'} {props.label}
        </button>
        <output>{outcome}</output>
      </div>
      {data.value && <Facts row={data.value} columns={props.columns} />}
    </div>
  );
}

export function jsonCell(value: unknown): ComponentChildren {
  if (value === undefined) return <span class="faint">None</span>;
  return <LongText text={JSON.stringify(value, null, 2)} />;
}

/** A scrollable box for long text. It's focusable, so that the keyboard can scroll it. */
export function LongText({ text }: { readonly text: string }): JSX.Element {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: Some browsers only scroll a focusable element with the keyboard.
    <pre class="long" tabIndex={0}>
      {text}
    </pre>
  );
}
