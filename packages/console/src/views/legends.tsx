/** Legends for the bars on a lock's page. */
import type { JSX } from 'preact';

export function LeaseLegend(): JSX.Element {
  return (
    <ul class="bar-legend" aria-label="Lease legend">
      <li class="is-well">Time until the lease expires</li>
      <li class="is-late">Renewal overdue</li>
      <li class="is-over">Expired</li>
    </ul>
  );
}

export function TimelineLegend(): JSX.Element {
  return (
    <ul class="bar-legend" aria-label="History legend">
      <li class="is-well">Current holder</li>
      <li class="is-past">Past holder</li>
      <li class="is-estimated">Start or end unknown</li>
      <li class="is-waited">Waiting</li>
      <li class="is-rejected">Rejected write</li>
    </ul>
  );
}
