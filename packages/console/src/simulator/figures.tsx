/** The figures of a scenario: what theory predicts for each way of coordinating, beside what was measured. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { type Figure, formatFigure, formatTheory } from '../../../simulator/src/scenarios/index.ts';
import { startTask } from './start-task.ts';
import { Table } from './table.tsx';

export function Figures({ scenario }: { readonly scenario: string }): JSX.Element | null {
  const figures = useSignal<readonly Figure[]>([]);
  useEffect(() => {
    figures.value = [];
    return startTask('figures', scenario, (result) => {
      figures.value = result;
    });
  }, [scenario]);
  if (figures.value.length === 0) return null;
  return (
    <section>
      <h2>Theory and measurement</h2>
      <Table
        head={['Algorithm', 'What', 'Theory', 'Measured']}
        rows={figures.value.map((figure) => [
          figure.variant,
          figure.what,
          formatTheory(figure),
          formatFigure(figure.measured, figure.unit),
        ])}
      />
    </section>
  );
}
