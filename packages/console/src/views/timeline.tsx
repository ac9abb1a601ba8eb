/** A timeline of who held a lock, with one row per client. A gap means that nobody held it. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import type { RejectedWrite } from '../../../holdfast/src/operator/console/protocol.ts';
import { formatDuration, formatTime, now } from '../clock.ts';
import { survey } from '../survey.ts';
import { type Bar, bars, type Extent, layOut, type Tenure } from '../tenures.ts';
import { countSharedDigits } from '../token-digits.ts';
import { Tokens } from '../tokens.tsx';
import { width as consoleWidth } from '../width.ts';
import { TimelineLegend } from './legends.tsx';

const SPANS: Readonly<Record<string, number>> = {
  '1 min': 60_000,
  '10 min': 600_000,
  '1 h': 3_600_000,
  All: Number.POSITIVE_INFINITY,
};
const ROW_HEIGHT = 30;
const ROWS_MAX = 20;
const TICKS = 5;
/** The width in pixels of the column of holder names, plus the page's margins. */
const NAMES_WIDTH = 200;
/**
 * The pixels to allow for each bar. With fewer, a busy lock's bars would blur together, and its
 * holders would seem to overlap.
 */
const BAR_WIDTH = 10;
/** The width of one digit in a bar's label, in hundredths of a pixel. */
const DIGIT_WIDTH = 800;

interface Scale {
  /** Converts a time to a position, as a percentage of the timeline's width. */
  readonly at: (ms: number) => number;
}

interface Row {
  readonly bar: Bar;
  readonly rejections: readonly RejectedWrite[];
}

export function Timeline({ tenures }: { readonly tenures: readonly Tenure[] }): JSX.Element {
  const span = useSignal('1 min');
  const toMs = now.value;
  const room = Math.max(1, Math.floor((consoleWidth.value - NAMES_WIDTH) / BAR_WIDTH));
  const isCut = span.value !== 'All' && tenures.length > room;
  const all = bars(tenures, toMs)
    .filter(({ tenure }, i) => !isCut || !tenure.ended || i >= tenures.length - room)
    .map((bar): Row => ({ bar, rejections: rejectionsOf(bar.tenure) }));
  const first = all.find(({ bar }) => Number.isFinite(bar.fromMs));
  const sinceFirstMs = toMs - (first?.bar.fromMs ?? toMs);
  const fromMs =
    toMs - Math.max(Math.min(SPANS[span.value]!, 1.05 * sinceFirstMs), isCut ? 100 : 10_000);
  const at = (ms: number): number => (100 * (Math.max(ms, fromMs) - fromMs)) / (toMs - fromMs);
  const seen = all.filter((row) => lastSeenMs(row) >= fromMs);
  const extents = layOut(
    seen.map(({ bar }) => bar),
    at,
  );
  // The latest holder is at the top.
  const holders = [...new Set(seen.map(({ bar }) => bar.tenure.holder).reverse())];
  const names = holders.slice(0, ROWS_MAX);
  const height = names.length * ROW_HEIGHT;
  const shared = countSharedDigits(
    seen.flatMap(({ bar, rejections }) => [
      bar.tenure.token,
      ...rejections.flatMap(({ mark }) => mark || []),
    ]),
  );
  const rejected = seen.findLast(({ rejections }) => rejections.length > 0);
  return (
    <section class="timeline">
      <div class="tools">
        {Object.keys(SPANS).map((name) => (
          <button
            type="button"
            key={name}
            aria-pressed={span.value === name}
            onClick={() => {
              span.value = name;
            }}
          >
            {name}
          </button>
        ))}
        <span class="faint">
          Bars show fencing tokens. A higher token is newer.
          {isCut && ` Only the last ${room} holds are shown.`}
          {holders.length > ROWS_MAX &&
            ` ${holders.length - ROWS_MAX} earlier holders aren't shown.`}
        </span>
      </div>
      <div class="chart">
        <div class="names">
          {names.map((name) => (
            <span key={name} title={name}>
              {name}
            </span>
          ))}
        </div>
        <svg height={height + 24} role="img" aria-label="Lock holders over time">
          <Ticks fromMs={fromMs} toMs={toMs} height={height} />
          {seen.map(
            (row, i) =>
              names.includes(row.bar.tenure.holder) && (
                <svg
                  key={row.bar.tenure.token}
                  y={names.indexOf(row.bar.tenure.holder) * ROW_HEIGHT}
                  height={ROW_HEIGHT}
                  aria-hidden="true"
                >
                  <TenureBar {...extents[i]!} bar={row.bar} at={at} shared={shared} />
                  {row.rejections.map((rejection) => (
                    <RejectionMark
                      key={JSON.stringify(rejection)}
                      rejection={rejection}
                      bar={row.bar}
                      at={at}
                    />
                  ))}
                </svg>
              ),
          )}
        </svg>
      </div>
      <TimelineLegend />
      {rejected && (
        <p class="notice">
          <Tokens text={describeRejection(rejected.rejections[0]!, rejected.bar)} shared={shared} />
        </p>
      )}
      <details>
        <summary>Show as text</summary>
        <ul class="plain">
          {seen
            .toReversed()
            .flatMap(({ bar, rejections }) => [
              ...rejections.map((rejection) => describeRejection(rejection, bar)),
              describeTenure(bar),
            ])
            .map((text, at) => (
              <li key={at}>
                <Tokens text={text} shared={shared} />
              </li>
            ))}
        </ul>
      </details>
    </section>
  );
}

function rejectionsOf({ token }: Tenure): RejectedWrite[] {
  return (survey.value?.rejections ?? []).filter((rejection) => rejection.token === token);
}

function lastSeenMs({ bar, rejections }: Row): number {
  return Math.max(bar.toMs, ...rejections.map(({ lastMs }) => lastMs));
}

function Ticks(props: {
  readonly fromMs: number;
  readonly toMs: number;
  readonly height: number;
}): JSX.Element {
  const { fromMs, toMs, height } = props;
  const ticks = Array.from({ length: TICKS }, (_, i) => i / TICKS);
  return (
    <g class="tick">
      {ticks.map((part) => (
        <g key={part}>
          <line x1={`${100 * part}%`} x2={`${100 * part}%`} y1="0" y2={height} />
          <text x={`${100 * part}%`} y={height + 16}>
            {formatTime(fromMs + (toMs - fromMs) * part)}
          </text>
        </g>
      ))}
    </g>
  );
}

function TenureBar(
  props: Scale & Extent & { readonly bar: Bar; readonly shared: number | undefined },
): JSX.Element {
  const { bar, at, left, right, shared } = props;
  const { tenure, fromMs, estimated } = bar;
  const token = String(tenure.token);
  const width = right - left;
  const waited = Math.max(0, left - at(tenure.sinceMs ?? fromMs));
  const state = `${tenure.ended ? 'past' : 'held'}${estimated ? ' estimated' : ''}`;
  return (
    <g class={`tenure ${state}`}>
      <title>{describeTenure(bar)}</title>
      <rect class="waited" x={`${left - waited}%`} y="13" width={`${waited}%`} height="4" />
      <rect x={`${left}%`} y="3" width={`${width}%`} height={ROW_HEIGHT - 6} rx="3" />
      {width * (consoleWidth.value - NAMES_WIDTH) > DIGIT_WIDTH * (token.length + 1) && (
        <text x={`${left + width / 2}%`} y="19" text-anchor="middle">
          <Tokens text={token} shared={shared} tag="tspan" />
        </text>
      )}
    </g>
  );
}

/** Marks a rejected write with a cross, and connects it to the end of its holder's bar. */
function RejectionMark(
  props: Scale & { readonly rejection: RejectedWrite; readonly bar: Bar },
): JSX.Element {
  const { rejection, bar, at } = props;
  const { lastMs } = rejection;
  return (
    <g class="rejection">
      <title>{describeRejection(rejection, bar)}</title>
      <line x1={`${at(bar.toMs)}%`} x2={`${at(lastMs)}%`} y1={ROW_HEIGHT / 2} y2={ROW_HEIGHT / 2} />
      <text x={`${at(lastMs)}%`} y="20" text-anchor="middle">
        ✕
      </text>
    </g>
  );
}

function describeRejection(
  { token, mark, guard, resource, holder, times, lastMs }: RejectedWrite,
  bar: Bar,
): string {
  const late = formatDuration(Math.max(0, lastMs - bar.toMs));
  const client = holder ?? bar.tenure.holder;
  const often = times > 1 ? ` (${times} attempts)` : '';
  const comparison = mark && token < mark ? ` is older than token ${mark}, so it` : '';
  return `${client} lost the lock, and ${late} later it tried to write to ${guard} ${resource}${often}. Its token ${token}${comparison} was rejected.`;
}

function describeTenure({ tenure, fromMs, toMs }: Bar): string {
  const { heldSinceMs, endedMs, ended } = tenure;
  const beginning = heldSinceMs === undefined ? 'start unknown' : `from ${formatTime(heldSinceMs)}`;
  const known = heldSinceMs === undefined ? '' : `, ${formatDuration(toMs - fromMs)}`;
  const end = !ended
    ? ` until now${known}`
    : endedMs === undefined
      ? '; ended at an unknown time'
      : ` to ${formatTime(endedMs)}${known}`;
  return `token ${tenure.token}: ${tenure.holder}, ${beginning}${end}`;
}
