/** The writes that have reached the resource, what became of each, and the switch of the guard. */
import { computed } from '@preact/signals';
import type { JSX } from 'preact';
import { hold, nowMs, pauseHolder, recording, scene, setGuard, state } from './playback.ts';
import { countUntil } from './search.ts';
import { findSystem } from './systems.ts';
import { formatMember, formatToken } from './words.ts';
import { summarizeWrites } from './write-summary.ts';

const ROWS_MAX = 5;
const RESULTS = { accepted: 'accepted', rejected: 'rejected', stale: 'did harm' };

const arrived = computed(() =>
  countUntil(recording.value?.writes ?? [], nowMs.value, ({ atMs }) => atMs),
);

export function Ledger(): JSX.Element {
  const rows = summarizeWrites(recording.value?.writes.slice(0, arrived.value) ?? [], ROWS_MAX);
  const { scenario, isGuarded } = state.value;
  return (
    <section class="ledger">
      <h2>Writes to the {scene.value.resource}</h2>
      <ol>
        {rows.map(({ write: { atMs, member, token, mark, result }, count }) => (
          <li key={atMs} data-result={result}>
            <b>{formatMember(member)}</b>
            <span>{token === undefined ? 'no token' : `token ${formatToken(token)}`}</span>
            <span class="result">
              {count > 1 && `${count} `}
              {RESULTS[result]}
            </span>
            {result === 'rejected' && (
              <span class="why">The mark was already {formatToken(mark!)}.</span>
            )}
            {result === 'stale' && <span class="why">It overwrote newer data.</span>}
          </li>
        ))}
      </ol>
      <div class="actions">
        {!findSystem(scenario).decidesGuard && (
          <button type="button" class="primary" onClick={() => setGuard(!isGuarded)}>
            {isGuarded ? 'Remove the guard' : 'Put the guard back'}
          </button>
        )}
        <button type="button" disabled={!hold.value} onClick={pauseHolder}>
          Pause the holder
        </button>
      </div>
    </section>
  );
}
