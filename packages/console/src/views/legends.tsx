/** What the bars on the page of a lock mean. */
import type { JSX } from 'preact';

export function LeaseLegend(): JSX.Element {
  return (
    <ul class="bar-legend" aria-label="legend of the leases">
      <li class="is-well">time until the lease ends</li>
      <li class="is-late">its renewal is late</li>
      <li class="is-over">it has run out</li>
    </ul>
  );
}

export function TimelineLegend(): JSX.Element {
  return (
    <ul class="bar-legend" aria-label="legend of the history">
      <li class="is-well">holds now</li>
      <li class="is-past">has held</li>
      <li class="is-estimated">beginning or end unknown</li>
      <li class="is-waited">waited</li>
      <li class="is-rejected">rejected write</li>
    </ul>
  );
}
