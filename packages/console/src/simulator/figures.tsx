/**
 * Every variant of a scenario with its verdict and measurements, exactly as `holdfast simulator
 * run` reports them.
 */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import {
  formatFigure,
  formatRequirement,
  formatRuns,
  formatTheory,
  isMissed,
  type VariantReport,
} from '../../../simulator/src/scenarios/index.ts';
import { startTask } from './start-task.ts';
import { Table } from './table.tsx';

/** The variants that have been measured so far. They're added one at a time. */
export const reports = signal<readonly VariantReport[]>([]);

export function Figures({ scenario }: { readonly scenario: string }): JSX.Element | null {
  useEffect(() => {
    reports.value = [];
    return startTask('reports', scenario, (report) => {
      reports.value = [...reports.value, report];
    });
  }, [scenario]);
  if (reports.value.length === 0) return null;
  return (
    <section>
      <h2>All variants</h2>
      <p class="faint">These are measured in your browser, without any faults that you add.</p>
      <div class="reports">
        {reports.value.map((report) => (
          <Report key={report.name} {...report} />
        ))}
      </div>
    </section>
  );
}

function Report({ name, runs, verdict, figures }: VariantReport): JSX.Element {
  return (
    <section class="panel report" data-broken={verdict.isBroken}>
      <h3>
        <span class="badge">{verdict.label}</span> {name} <small>{formatRuns(runs)}</small>
      </h3>
      <Table
        label={name}
        head={['Metric', 'Required', 'Theory', 'Measured']}
        rows={figures.map((figure) => [
          figure.what,
          formatRequirement(figure),
          formatTheory(figure),
          <span key="measured" class={isMissed(figure) ? 'missed' : ''}>
            {formatFigure(figure.measured, figure.unit)}
          </span>,
        ])}
      />
    </section>
  );
}
