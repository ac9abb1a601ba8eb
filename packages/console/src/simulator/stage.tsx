/**
 * Draws the simulated system at the current playback time. Most scenarios show their members,
 * links, and messages, and some have a custom picture.
 */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';
import { useMemo, useRef } from 'preact/hooks';
import type { Link } from '../../../simulator/src/machine.ts';
import { isInRange } from '../../../simulator/src/world/places.ts';
import { CacheGrid } from './cache-grid.tsx';
import { Select } from './fields.tsx';
import { between, type Layout, layOutArea, layOutRing, type Size } from './layout.ts';
import { Legend } from './legend.tsx';
import { Member } from './member.tsx';
import { type Flight, findFlights, findMoment, findPairs, toggleCut } from './moment.ts';
import { listNewLinks } from './picture.ts';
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
import { PortQueue } from './port-queue.tsx';
import type { Recording } from './recording.ts';
import { Resource } from './resource.tsx';
import { setupOf } from './run-state.ts';
import { drawsMembers } from './scenes.ts';
import { countUntil, findLatest } from './search.ts';
import { Transit } from './transit.tsx';
import { useSize } from './use-size.ts';
import { formatMs } from './words.ts';

const action = signal('pause');

export function Stage(): JSX.Element {
  const element = useRef<HTMLFieldSetElement>(null);
  const size = useSize(element).value;
  const shown = recording.value;
  const { view } = scene.value;
  const Picture = view === 'caches' ? CacheGrid : view === 'queue' ? PortQueue : World;
  return (
    <div class="stage">
      <fieldset ref={element} class="map" aria-label="The system at this moment">
        {shown && size.width > 0 && <Picture shown={shown} size={size} />}
      </fieldset>
      <div class="tools">
        {drawsMembers(scene.value) && <ClickAction />}
        {view === 'caches' && <span>Each cell is one cache.</span>}
        {view === 'mesh' && shown && <LinkCount shown={shown} />}
        <Legend view={view} />
      </div>
    </div>
  );
}

function ClickAction(): JSX.Element {
  return (
    <Select
      label="Clicking a member"
      value={action.value}
      options={[
        ['pause', `pauses it for ${formatMs(forMs.value)}`],
        ['crash', 'crashes or restarts it'],
        ['cut', 'isolates or reconnects it'],
      ]}
      onChoose={(name) => {
        action.value = name;
      }}
    />
  );
}

function LinkCount({ shown }: { readonly shown: Recording }): JSX.Element {
  const links = useMemo(() => listNewLinks(shown), [shown]);
  return <span>Links set up so far: {countUntil(links, nowMs.value, ({ atMs }) => atMs)}</span>;
}

function World({ shown, size }: { readonly shown: Recording; readonly size: Size }): JSX.Element {
  const atMs = nowMs.value;
  const count = shown.statuses.length;
  const { area } = useMemo(() => setupOf(state.peek()), [shown]);
  const pairs = useMemo(() => (area ? [] : findPairs(shown)), [shown]);
  const newLinks = useMemo(() => (area ? listNewLinks(shown) : []), [shown]);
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
  const way = (member: number): string => `M${layout.places[member]}L${layout.center}`;
  const ways = members.flatMap(({ states }, member) =>
    shown.hasResource && states.includes('holds') ? way(member) : [],
  );
  // The latest link stays highlighted for as long as the caption is about it.
  const repaired = findLatest(newLinks, atMs)?.link;
  const hasDelay = scene.value.view === 'delay';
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
        <path
          class="repaired"
          d={lines(repaired && !repaired.some(isDown) && !isBroken(repaired) ? [repaired] : [])}
        />
        <path class="way" d={ways.join('')} />
        <path class="way late" d={late ? way(late.member) : ''} />
      </svg>
      <Messages
        flights={isCalm.value && isPlaying.value ? [] : findFlights(shown, atMs, hasDelay)}
        layout={layout}
        hasTrails={hasDelay}
      />
      {members.map((now, member) => (
        <Member
          key={member}
          {...{ member, now, layout }}
          scene={scene.value}
          onClick={() => strike([findFault(member)])}
        />
      ))}
      {shown.hasResource && <Resource {...{ shown, layout, atMs }} />}
      {hasDelay && <Transit {...{ shown, layout, atMs }} />}
    </div>
  );
}

const SHAPES = { message: 'h0', vote: 'h0', grant: 'h0', lost: 'm-4-4l8 8m0-8l-8 8' };

function Messages(props: {
  readonly flights: readonly Flight[];
  readonly layout: Layout;
  readonly hasTrails: boolean;
}): JSX.Element {
  const {
    flights,
    hasTrails,
    layout: { places },
  } = props;
  return (
    <svg class="layer" aria-hidden="true">
      {hasTrails && (
        <path
          class="trail"
          d={flights
            .map(
              ({ from, to, part }) =>
                `M${places[from]}L${between(places[from]!, places[to]!, part)}`,
            )
            .join('')}
        />
      )}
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
