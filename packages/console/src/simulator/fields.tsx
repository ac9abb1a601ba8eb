/** The form fields for choosing a run. */
import type { ComponentChildren, JSX } from 'preact';
import type { RunState } from './run-state.ts';
import { findSystem, findVariant, SYSTEMS } from './systems.ts';

export function RunFields(props: {
  readonly state: RunState;
  readonly chooseRun: (changes: Partial<RunState>) => void;
}): JSX.Element {
  const {
    state: { scenario, variant, members, seed },
    chooseRun,
  } = props;
  const { statement, variants } = findSystem(scenario);
  const { sizes, note } = findVariant(scenario, variant);
  return (
    <div class="choice">
      <div class="tools">
        <Select
          label="Scenario"
          value={scenario}
          options={SYSTEMS.map(({ name, title }) => [name, title])}
          onChoose={(name) => chooseRun({ scenario: name, isGuarded: true })}
        />
        <Select
          label="Variant"
          value={variant}
          options={variants.map(({ name }) => [name, name])}
          onChoose={(name) => chooseRun({ variant: name })}
        />
        {sizes.length > 1 && (
          <Select
            label="Members"
            value={`${members}`}
            options={sizes.map((size) => [`${size}`, `${size}`])}
            onChoose={(size) => chooseRun({ members: Number(size) })}
          />
        )}
        <button type="button" onClick={() => chooseRun({ seed: seed + 1 })}>
          Another run
        </button>
      </div>
      <p class="faint">
        {statement} {note}
      </p>
    </div>
  );
}

interface SelectProps {
  readonly label: ComponentChildren;
  readonly value: string;
  readonly options: readonly (readonly [value: string, title: string])[];
  readonly onChoose: (value: string) => void;
}

export function Select({ label, value, options, onChoose }: SelectProps): JSX.Element {
  return (
    <label>
      {label}{' '}
      <select value={value} onChange={({ currentTarget }) => onChoose(currentTarget.value)}>
        {options.map(([name, title]) => (
          <option key={name} value={name}>
            {title}
          </option>
        ))}
      </select>
    </label>
  );
}
