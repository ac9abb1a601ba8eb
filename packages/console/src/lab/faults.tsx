/** Buttons that pause, crash, delay and separate members at the time shown, and the list of what was done. */
import type { ReadonlySignal, Signal } from '@preact/signals';
import type { JSX } from 'preact';
import { describeFault } from '../../../lab/src/trace.ts';
import type { Fault } from '../../../lab/src/world/scenario.ts';
import { formatMs } from './draw.ts';
import type { Picture } from './picture.ts';
import type { RunState } from './run-state.ts';

export interface FaultsProps {
  readonly state: RunState;
  readonly picture: ReadonlySignal<Picture | undefined>;
  readonly nowMs: ReadonlySignal<number>;
  /** How long a pause or a delay lasts. */
  readonly forMs: ReadonlySignal<number>;
  readonly change: (changes: Partial<RunState>) => void;
}

export function Faults(
  props: FaultsProps & { readonly typedMs: Signal<number | undefined> },
): JSX.Element {
  const { state, picture, nowMs, typedMs, change } = props;
  const { selected } = state;
  const forMs = props.forMs.value;
  const atMs = +nowMs.value.toFixed(3);
  const holder = picture.value?.periods.findLast(({ state, fromMs, toMs }) => {
    return state === 'holds' && fromMs <= atMs && toMs > atMs;
  });
  const isHolder = selected.length === 0 && holder !== undefined;
  const members = isHolder ? [holder.member] : selected;
  const others = Array.from({ length: state.members }, (_, id) => id).filter(
    (id) => !members.includes(id),
  );
  const buttons: readonly (readonly [title: string, faults: readonly Fault[]])[] = [
    ['Pause', members.map((member) => ({ atMs, type: 'pause', member, forMs, clock: 'runs' }))],
    ['Delay messages', members.map((member) => ({ atMs, type: 'delay', member, forMs }))],
    ['Crash', members.map((member) => ({ atMs, type: 'crash', member }))],
    ['Start again', members.map((member) => ({ atMs, type: 'restart', member, memory: 'kept' }))],
    ['Separate', members.length ? [{ atMs, type: 'partition', groups: [members, others] }] : []],
    ['Reconnect all', [{ atMs, type: 'partition', groups: [] }]],
  ];
  return (
    <section>
      <h2>What should go wrong at {formatMs(atMs)}?</h2>
      <p>
        {members.length === 0 && 'Select members by their numbers beside the diagram.'}
        {isHolder && `This happens to the holder, member ${members[0]}, or to those you select.`}
        {!isHolder && members.length > 0 && `This happens to member ${members.join(', ')}.`}
      </p>
      <div class="tools">
        {buttons.map(([title, faults]) => (
          <button
            type="button"
            key={title}
            disabled={faults.length === 0}
            onClick={() => change({ faults: [...state.faults, ...faults] })}
          >
            {title}
          </button>
        ))}
        <label>
          Pause and delay last{' '}
          <input
            type="number"
            min="1"
            value={forMs}
            onChange={({ currentTarget: { valueAsNumber } }) => {
              typedMs.value = valueAsNumber > 0 ? valueAsNumber : undefined;
            }}
          />{' '}
          ms
        </label>
      </div>
      <ul class="plain">
        {state.faults.map((fault) => (
          <li key={JSON.stringify(fault)}>
            <button
              type="button"
              aria-label="Undo this fault"
              onClick={() => change({ faults: state.faults.filter((other) => other !== fault) })}
            >
              ✕
            </button>{' '}
            {formatMs(fault.atMs)}: {describeFault(fault)}
          </li>
        ))}
      </ul>
    </section>
  );
}
