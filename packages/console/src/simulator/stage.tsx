/** The world at the time shown: the members around the resource, their links, and the messages and writes on their way. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useMemo, useRef } from 'preact/hooks';
import type { Link } from '../../../simulator/src/machine.ts';
import { isInRange } from '../../../simulator/src/world/places.ts';
import { Select } from './fields.tsx';
import { between, type Layout, layOutArea, layOutRing, type Size } from './layout.ts';
import { Member } from './member.tsx';
import { type Flight, findFlights, findMoment, findPairs, toggleCut } from './moment.ts';
import {
  forMs,
  isCalm,
  isPlaying,
  type NewFault,
  nowMs,
  recording,
  scene,
  sentence,
  state,
  strike,
} from './playback.ts';
import type { Recording } from './recording.ts';
import { Resource } from './resource.tsx';
import { setupOf } from './run-state.ts';
import { useSize } from './use-size.ts';
import { formatMs } from './words.ts';

const action = signal('pause');

export function Stage(): JSX.Element {
  const element = useRef<HTMLFieldSetElement>(null);
  const size = useSize(element).value;
  const shown = recording.value;
  return (
    <div class="stage">
      <fieldset ref={element} class="map" aria-label="The members and the resource now">
        {shown && size.width > 0 && <World shown={shown} size={size} />}
      </fieldset>
      <div class="tools">
        <Select
          label="A click on a member"
          value={action.value}
          options={[
            ['pause', `pauses it for ${formatMs(forMs.value)}`],
            ['crash', 'crashes or restarts it'],
            ['cut', 'cuts it off or back in'],
          ]}
          onChoose={(name) => {
            action.value = name;
          }}
        />
        {shown && shown.statuses.length < shown.members && (
          <span>
            {shown.statuses.length} of {shown.members.toLocaleString('en')} shown
          </span>
        )}
        {LEGEND}
      </div>
    </div>
  );
}

function World({ shown, size }: { readonly shown: Recording; readonly size: Size }): JSX.Element {
  const atMs = nowMs.value;
  const count = shown.statuses.length;
  const { area } = useMemo(() => setupOf(state.peek()), [shown]);
  const pairs = useMemo(() => (area ? [] : findPairs(shown)), [shown]);
  const ring = useMemo(() => layOutRing(count, size), [count, size]);
  const layout = area ? layOutArea(count, size, { area, atMs }) : ring;
  const moment = findMoment(shown, atMs);
  const { sides, members } = moment;
  const links = area
    ? (shown.messages.findLast((sent) => sent.links && sent.atMs <= atMs)?.links ?? [])
    : pairs;

  const isDown = (member: number): boolean => members[member]!.states.includes('crashed');
  const isBroken = ([a, b]: Link): boolean =>
    sides[a] !== sides[b] || (area !== undefined && !isInRange(area, [a, b], atMs));
  const lines = (some: readonly Link[]): string =>
    some.map(([a, b]) => `M${layout.places[a]}L${layout.places[b]}`).join('');
  const alive = links.filter((link) => !link.some(isDown));
  const way = (member: number): string => `M${layout.places[member]}L${layout.resource}`;
  const ways = members.flatMap(({ states }, member) =>
    states.includes('holds') ? way(member) : [],
  );
  const late = sentence.value?.write;
  const findFault = (member: number): NewFault => {
    if (action.value === 'cut') return { type: 'partition', groups: toggleCut(moment, member) };
    if (action.value === 'pause')
      return { type: 'pause', member, forMs: forMs.value, clock: 'runs' };
    return isDown(member) ? { type: 'restart', member, memory: 'kept' } : { type: 'crash', member };
  };
  return (
    <div
      class={`world ${layout.detail} ${layout.isWide ? 'wide' : 'narrow'}`}
      style={{ '--radius': `${layout.radius}px` }}
    >
      <svg class="layer" aria-hidden="true">
        <path
          class={area ? 'link own' : links.length > 4 * count ? 'link many' : 'link'}
          d={lines(alive.filter((link) => !isBroken(link)))}
        />
        <path class="broken" d={lines(alive.filter(isBroken))} />
        <path class="way" d={ways.join('')} />
        <path class="way late" d={late ? way(late.member) : ''} />
      </svg>
      <Messages
        flights={isCalm.value && isPlaying.value ? [] : findFlights(shown, atMs)}
        layout={layout}
      />
      {members.map((now, member) => (
        <Member
          key={member}
          {...{ member, now, layout }}
          scene={scene.value}
          onClick={() => strike([findFault(member)])}
        />
      ))}
      <Resource {...{ shown, layout, atMs }} />
    </div>
  );
}

const SHAPES = { message: 'h0', vote: 'h0', grant: 'h0', lost: 'm-4-4l8 8m0-8l-8 8' };

function Messages(props: {
  readonly flights: readonly Flight[];
  readonly layout: Layout;
}): JSX.Element {
  const {
    flights,
    layout: { places },
  } = props;
  return (
    <svg class="layer" aria-hidden="true">
      {Object.entries(SHAPES).map(([kind, shape]) => (
        <path
          key={kind}
          class={kind}
          d={flights
            .filter((flight) => flight.kind === kind)
            .map(({ from, to, part }) => `M${between(places[from]!, places[to]!, part)}${shape}`)
            .join('')}
        />
      ))}
    </svg>
  );
}

const LEGEND = (
  <ul class="symbols">
    {[
      ['ring', 'timer', 'M8 2a6 6 0 1 1-6 6'],
      ['message', 'message', 'M8 8h0'],
      ['vote', 'vote', 'M8 8h0'],
      ['grant', 'lock', 'M8 8h0'],
      ['lost', 'lost', 'M4 4l8 8m0-8l-8 8'],
      ['broken', 'cut', 'M1 8h14'],
    ].map(([kind, title, path]) => (
      <li key={kind}>
        <svg viewBox="0 0 16 16" aria-hidden="true">
          <path class={kind} d={path} />
        </svg>
        {title}
      </li>
    ))}
  </ul>
);
