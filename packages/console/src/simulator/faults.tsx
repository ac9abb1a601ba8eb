/** Buttons that inject a fault at the current playback time, and the list of injected faults. */
import type { JSX } from 'preact';
import { allMembers } from '../../../simulator/src/machine.ts';
import { describeFaults } from './narration.ts';
import { change, forMs, holder, type NewFault, scene, state, strike, typedMs } from './playback.ts';
import { formatMember, formatMs } from './words.ts';

export function Faults(): JSX.Element {
  const { selected, faults: made } = state.value;
  const isHolder = selected.length === 0 && holder.value !== undefined;
  const members = isHolder ? [holder.value!] : selected;
  const names = members.map(formatMember).join(', ');
  const others = allMembers(state.value).filter((id) => !members.includes(id));
  const lasting = { forMs: forMs.value };
  const buttons: readonly (readonly [title: string, faults: readonly NewFault[]])[] = [
    ['Pause', members.map((member) => ({ type: 'pause', member, ...lasting, clock: 'runs' }))],
    ['Delay messages', members.map((member) => ({ type: 'delay', member, ...lasting }))],
    ['Crash', members.map((member) => ({ type: 'crash', member }))],
    ['Restart', members.map((member) => ({ type: 'restart', member, memory: 'kept' }))],
    ['Partition', members.length ? [{ type: 'partition', groups: [members, others] }] : []],
    ['Heal partition', [{ type: 'partition', groups: [] }]],
  ];
  return (
    <section>
      <h2>Inject a fault</h2>
      <p>
        {members.length === 0 && 'Select members by clicking their letters next to the diagram.'}
        {isHolder &&
          `The fault hits the current holder, ${names}, unless you select other members.`}
        {!isHolder && members.length > 0 && `The fault hits ${names}.`}
      </p>
      <div class="tools">
        {buttons.map(([title, faults]) => (
          <button
            type="button"
            key={title}
            disabled={faults.length === 0}
            onClick={() => strike(faults)}
          >
            {title}
          </button>
        ))}
        <label>
          Pause or delay for{' '}
          <input
            type="number"
            min="0"
            step="any"
            value={forMs}
            onChange={({ currentTarget: { valueAsNumber } }) => {
              typedMs.value = valueAsNumber > 0 ? valueAsNumber : undefined;
            }}
          />{' '}
          ms
        </label>
      </div>
      <ul class="plain">
        {made.map((fault) => (
          <li key={JSON.stringify(fault)}>
            <button
              type="button"
              onClick={() => change({ faults: made.filter((other) => other !== fault) })}
            >
              Undo
            </button>{' '}
            {formatMs(fault.atMs)}: {describeFaults([fault], scene.value)}
          </li>
        ))}
      </ul>
    </section>
  );
}
