/** Components that several pages share. */
import { useSignal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import type { LockRequest } from '../../holdfast/src/backend/contract.ts';
import { quoteForShell } from '../../holdfast/src/base/shell.ts';
import { about, program, read } from './api.ts';
import { formatDuration, formatTime, now } from './clock.ts';
import { usePolling } from './polling.ts';
import { isNarrow } from './width.ts';

/**
 * Shows the time until a holder's session expires. Backends don't report the full TTL, so the bar's
 * scale is the longest time that we've seen.
 */
export function HolderTtl(props: {
  readonly name: string;
  readonly lockRequest: LockRequest;
}): JSX.Element {
  const { name, lockRequest } = props;
  const longestMs = useRef(1);
  const { response } = usePolling((stop) => read('queue', { name }, stop), [name]);
  const remainingMs = response?.holders.find(
    ({ session }) => session === lockRequest.session,
  )?.ttlLeftMs;
  if (remainingMs === undefined) return <span class="faint">…</span>;
  longestMs.current = Math.max(longestMs.current, remainingMs);
  const share = Math.max(0, remainingMs / longestMs.current);
  // With less than a third of the time left, a renewal is overdue.
  const state = share === 0 ? 'over' : share < 1 / 3 ? 'late' : 'well';
  return (
    <span class={`ttl ${state}`} title="Time until the lease expires, unless it's renewed">
      <span class="ttl-left" style={{ width: `${share * 100}%` }} />
      <span class="ttl-text">{formatDuration(remainingMs)}</span>
    </span>
  );
}

const TONES: Readonly<Record<string, string>> = {
  completed: 'good',
  running: 'active',
  calling: 'active',
  'in-doubt': 'warning',
  'late-response': 'warning',
  stalled: 'warning',
  paused: 'warning',
  late: 'bad',
  failed: 'bad',
  'gave-up': 'bad',
};

/** Turns `in-doubt` into `In doubt`. */
export function labelState(state: string): string {
  return state[0]!.toUpperCase() + state.slice(1).replace('-', ' ');
}

/** A badge with the state of a job, an effect, a schedule, or a run. */
export function State({ of }: { readonly of: string }): JSX.Element {
  return <span class={`badge ${TONES[of] ?? ''}`}>{labelState(of)}</span>;
}

/** Shows a time relative to now, such as `in 3 h` or `5 min ago`. */
export function Moment({ ms }: { readonly ms: number | undefined }): JSX.Element {
  if (ms === undefined) return <span class="faint">never</span>;
  const inMs = ms - now.value;
  const text = inMs > 0 ? `in ${formatDuration(inMs)}` : `${formatDuration(-inMs)} ago`;
  return <time title={new Date(ms).toLocaleString()}>{text}</time>;
}

export function Ago({ ms }: { readonly ms: number | undefined }): JSX.Element {
  if (ms === undefined) return <span class="faint">unknown</span>;
  return <span title={formatTime(ms)}>{formatDuration(now.value - ms)}</span>;
}

/**
 * Shows how long a lock had been held when we last read it (`atMs`). The value doesn't keep
 * counting, because the lock may have been released since. If the grant time is unknown, it shows
 * the time since the request as an upper bound.
 */
export function HeldFor({
  lockRequest,
  atMs,
}: {
  readonly lockRequest: LockRequest;
  readonly atMs: number;
}): JSX.Element {
  const fromMs = lockRequest.heldSinceMs ?? lockRequest.sinceMs;
  if (fromMs === undefined) return <span class="faint">unknown</span>;
  return (
    <span title={formatTime(fromMs)}>
      {lockRequest.heldSinceMs === undefined && '≤ '}
      {formatDuration(atMs - fromMs)}
    </span>
  );
}

/** A shell command with a button that copies it. */
export function Command({ text }: { readonly text: string }): JSX.Element {
  const code = useRef<HTMLElement>(null);
  const label = useSignal('Copy');
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
      label.value = 'Copied';
    } catch {
      // Browsers only allow clipboard access over HTTPS or on localhost, so select the text
      // instead.
      getSelection()?.selectAllChildren(code.current!);
      label.value = 'Press Ctrl-C';
    }
    setTimeout(() => {
      label.value = 'Copy';
    }, 2_000);
  };
  return (
    <div class="command">
      <code ref={code}>{text}</code>
      <button type="button" onClick={() => void copy()}>
        {label.value}
      </button>
    </div>
  );
}

/**
 * Builds a `holdfast` shell command, such as `lock who`. A console that's mounted in an application
 * doesn't know its backend's URL, so the command then uses `$HOLDFAST_URL`.
 */
export function holdfast(command: string, ...words: readonly string[]): string {
  const url = about.value?.url;
  return [
    program.value,
    command,
    '--url',
    url ? quoteForShell(url) : '"$HOLDFAST_URL"',
    ...words.map(quoteForShell),
  ].join(' ');
}

/** Turns a lock name into command-line arguments, adding `--` if the name looks like a flag. */
export function asArgument(name: string): string[] {
  return name.startsWith('-') ? ['--', name] : [name];
}

/** The search field. Pressing `/` moves the focus to it. */
export function Search(props: {
  readonly label: string;
  readonly value?: string;
  readonly onSearch: (sought: string) => void;
}): JSX.Element {
  return (
    <input
      type="search"
      defaultValue={props.value ?? ''}
      placeholder={props.label}
      aria-label={props.label}
      onInput={({ currentTarget }) => props.onSearch(currentTarget.value)}
    />
  );
}

export interface Column<T> {
  readonly title: string;
  readonly cell: (row: T) => ComponentChildren;
  readonly width?: string;
  /** Whether to hide this column on narrow screens. */
  readonly isWide?: boolean;
}

/**
 * These heights must match tables.css. Rows are taller on a narrow screen, where the first column
 * gets up to two lines of its own.
 */
const ROW_HEIGHT = { wide: 38, narrow: 68 };
/** How many rows to render above and below the visible ones, so that scrolling shows no gap. */
const EXTRA_ROWS = 6;

/** A table that only renders its visible rows, so that it stays fast with thousands of them. */
export function Table<T>(props: {
  readonly columns: readonly Column<T>[];
  readonly rows: readonly T[];
  readonly id: (row: T) => string;
  readonly open?: (row: T) => string;
  readonly empty: ComponentChildren;
  /** Wraps long text instead of truncating it. Row heights then vary, so every row is rendered. */
  readonly wraps?: boolean;
}): JSX.Element {
  const { rows, id, open } = props;
  const columns = props.columns.filter(({ isWide }) => !isWide || !isNarrow.value);
  const rowHeight = ROW_HEIGHT[isNarrow.value ? 'narrow' : 'wide'];
  const frame = useRef<HTMLDivElement>(null);
  const top = useSignal(0);
  const height = useSignal(600);
  useEffect(() => {
    const watcher = new ResizeObserver(([entry]) => {
      height.value = entry!.contentRect.height;
    });
    watcher.observe(frame.current!);
    return () => watcher.disconnect();
  }, []);
  const room = props.wraps ? rows.length : Math.ceil(height.value / rowHeight) + 2 * EXTRA_ROWS;
  // If rows were removed, the scroll position may now be past the end of the table.
  const from = Math.max(
    0,
    Math.min(Math.floor(top.value / rowHeight) - EXTRA_ROWS, rows.length - room),
  );
  const seen = rows.slice(from, from + room);
  const template = columns
    .slice(isNarrow.value ? 1 : 0)
    .map(({ width = '1fr' }) => width)
    .join(' ');
  return (
    <div class={props.wraps ? 'table wraps' : 'table'}>
      <div class="row head" hidden={rows.length === 0} style={{ gridTemplateColumns: template }}>
        {columns.map(({ title }) => (
          <span key={title}>{title}</span>
        ))}
      </div>
      <div
        class="rows"
        ref={frame}
        tabIndex={open || props.wraps ? undefined : 0}
        onScroll={(event) => {
          top.value = event.currentTarget.scrollTop;
        }}
      >
        {rows.length === 0 && <div class="empty">{props.empty}</div>}
        <div style={{ height: `${from * rowHeight}px` }} />
        {seen.map((row) => {
          const cells = columns.map(({ title, cell }) => <span key={title}>{cell(row)}</span>);
          const style = { gridTemplateColumns: template };
          return open ? (
            <a class="row" style={style} key={id(row)} href={open(row)}>
              {cells}
            </a>
          ) : (
            <div class="row" style={style} key={id(row)}>
              {cells}
            </div>
          );
        })}
        <div style={{ height: `${Math.max(0, rows.length - from - seen.length) * rowHeight}px` }} />
      </div>
    </div>
  );
}

/**
 * Joins the descriptions of what couldn't be read into one sentence. A description that quotes an
 * error message may already end in a period.
 */
export function describeGaps(gaps: readonly string[]): string {
  return `${gaps.map((gap) => gap.replace(/\.$/, '')).join('; ')}.`;
}
