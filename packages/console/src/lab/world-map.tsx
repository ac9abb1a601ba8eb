/** The world at the time shown: members with their states, links, partitions and travelling messages. */
import { type ReadonlySignal, useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';
import type { Link } from '../../../lab/src/machine.ts';
import { type Area, isInRange } from '../../../lab/src/world/places.ts';
import type { Fault } from '../../../lab/src/world/scenario.ts';
import { Select } from './choice-fields.tsx';
import { formatMs } from './draw.ts';
import type { FaultsProps } from './faults.tsx';
import { findIcon } from './icons.ts';
import { findMoment, findPairs, toggleCut } from './moment.ts';
import { scenarioOf } from './run-state.ts';

/** Of larger groups, the first members are shown. */
const MEMBERS_MAX = 32;

const STATES = {
  holds: 'holds the lock',
  waits: 'waits',
  paused: 'paused',
  crashed: 'away',
  cut: 'cut off',
};

/** In percent of the map. */
type Point = readonly [x: number, y: number];

const DISTANCE_MIN = 8;

/** Members without a place stand in a circle. */
function placeMembers(count: number, area: Area | undefined, atMs: number): Point[] {
  return Array.from({ length: count }, (_, member) => {
    const angle = (2 * Math.PI * member) / count;
    if (!area) return [50 + 42 * Math.sin(angle), 50 - 42 * Math.cos(angle)];
    const [x, y] = area.places(member, atMs);
    return [6 + (88 * x) / area.sideMetres, 6 + (88 * y) / area.sideMetres];
  });
}

/** Moves a member away from those that cover it, so that it can be clicked. */
function stepAside([x, y]: Point, _member: number, all: readonly Point[]): Point {
  return all.reduce(
    (moved, [otherX, otherY]) => {
      const distance = Math.hypot(x - otherX, y - otherY) || DISTANCE_MIN;
      const push = Math.max(0, DISTANCE_MIN / distance - 1) / 2;
      return [moved[0] + push * (x - otherX), moved[1] + push * (y - otherY)];
    },
    [x, y],
  );
}

export function WorldMap(
  props: FaultsProps & { readonly spanMs: ReadonlySignal<number> },
): JSX.Element {
  const { state, change, forMs } = props;
  const [picture, atMs] = [props.picture.value, +props.nowMs.value.toFixed(3)];
  const action = useSignal('pause');
  const { area } = useMemo(() => scenarioOf(state), [state]);
  const count = Math.min(state.members, MEMBERS_MAX);
  const pairs = useMemo(
    () => (picture && !area ? findPairs(picture, count) : []),
    [picture, area, count],
  );
  if (!picture)
    return (
      <div class="world">
        <div class="map" />
      </div>
    );

  const moment = findMoment(picture, {
    atMs,
    members: state.members,
    flightMsMin: props.spanMs.value / 80,
  });
  const { sides, states, flights, links = pairs } = moment;
  const places = placeMembers(count, area, atMs).map(stepAside).map(stepAside);
  const isBroken = ([a, b]: Link): boolean =>
    sides[a] !== sides[b] ||
    (area !== undefined && !isInRange(area, [a, b], atMs)) ||
    [a, b].some((end) => states[end]?.includes('crashed'));
  const lines = (some: readonly Link[]): string =>
    some.map(([a, b]) => `M${places[a]}L${places[b]}`).join('');
  const dots = (kind: string, shape: string): JSX.Element => {
    const shapes = flights
      .filter((flight) => flight.kind === kind && flight.from < count && flight.to < count)
      .map(
        ({ from, to, part }) =>
          `M${places[from]!.map((start, i) => start + part * (places[to]![i]! - start))}${shape}`,
      );
    return <path class={kind} d={shapes.join('')} />;
  };
  const strike = (member: number): void => {
    const fault: Fault =
      action.value === 'pause'
        ? { atMs, type: 'pause', member, forMs: forMs.value, clock: 'runs' }
        : { atMs, type: 'partition', groups: toggleCut(moment, member) };
    change({ faults: [...state.faults, fault] });
  };
  return (
    <div class="world">
      <fieldset class={count > 16 || area ? 'map crowded' : 'map'} aria-label="The members now">
        <svg viewBox="0 0 100 100" aria-hidden="true">
          <path
            class={links.length > 2 * count ? 'link dense' : 'link'}
            d={lines(links.filter((link) => !isBroken(link)))}
          />
          <path class="broken" d={lines(links.filter(isBroken))} />
        </svg>
        <svg viewBox="0 0 100 100" aria-hidden="true">
          {dots('message', 'h0')}
          {dots('grant', 'h0')}
          {dots('lost', 'm-1-1l2 2m0-2l-2 2')}
        </svg>
        {places.map(([x, y], member) => (
          <button
            type="button"
            key={member}
            class={`member ${states[member]!.join(' ')}`}
            style={{ translate: `${x}cqw ${y}cqw` }}
            aria-label={`${member}: ${states[member]!.map((name) => STATES[name]).join(', ') || 'idle'}`}
            onClick={() => strike(member)}
          >
            <svg viewBox="0 0 16 16" aria-hidden="true">
              <path d={findIcon(state.setting)} />
            </svg>
            {member}
          </button>
        ))}
      </fieldset>
      <div>
        <Select
          label="A click on a member"
          value={action.value}
          options={[
            ['pause', `pauses it for ${formatMs(forMs.value)}`],
            ['cut', 'cuts it off, or reconnects it'],
          ]}
          onChoose={(name) => {
            action.value = name;
          }}
        />
        {LEGEND}
        {count < state.members && (
          <p>
            The first {count} of {state.members.toLocaleString('en')} members are shown.
          </p>
        )}
      </div>
    </div>
  );
}

const LEGEND = (
  <>
    <ul class="states">
      {Object.entries(STATES).map(([name, title]) => (
        <li key={name}>
          <span class={`member ${name}`} /> {title}
        </li>
      ))}
    </ul>
    <p class="faint">
      Dots are messages, and a large one carries the lock. A cross is a lost message. Dashed links
      are broken.
    </p>
  </>
);
