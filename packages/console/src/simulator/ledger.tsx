/** The writes that have reached the resource, and what happened to each one. */
import { computed } from '@preact/signals';
import type { JSX } from 'preact';
import { nowMs, recording, scene } from './playback.ts';
import { countUntil } from './search.ts';
import { formatMember, formatToken } from './words.ts';
import { summarizeWrites } from './write-summary.ts';

const ROWS_MAX = 4;
const RESULTS = { accepted: 'accepted', rejected: 'rejected', stale: 'stale' };

const arrived = computed(() =>
  countUntil(recording.value?.writes ?? [], nowMs.value, ({ atMs }) => atMs),
);

export function Ledger(): JSX.Element {
  const rows = summarizeWrites(recording.value?.writes.slice(0, arrived.value) ?? [], ROWS_MAX);
  return (
    <>
      <h2>Writes to the {scene.value.resource}</h2>
      <ol class="ledger">
        {rows.map(({ write: { atMs, member, token, mark, result }, count }) => (
          <li key={atMs} data-result={result}>
            <b>{formatMember(member)}</b>
            <span>{token === undefined ? 'no token' : `token ${formatToken(token)}`}</span>
            <span class="outcome">
              {count > 1 && `${count} `}
              {RESULTS[result]}
            </span>
            {result === 'rejected' && (
              <span class="why">Already saw token {formatToken(mark!)}.</span>
            )}
            {result === 'stale' && <span class="why">It overwrote newer data.</span>}
          </li>
        ))}
      </ol>
    </>
  );
}
