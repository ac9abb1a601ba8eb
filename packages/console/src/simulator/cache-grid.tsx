/**
 * The CDN's picture: every cache as one cell, grouped by region and colored by whether it's stale.
 */
import type { JSX } from 'preact';
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks';
import {
  CACHES_EACH,
  type CacheState,
  findCacheStates,
  REGIONS,
} from '../../../simulator/src/scenarios/cdn.ts';
import { formatFigure } from '../../../simulator/src/scenarios/format.ts';
import { colors } from './colors.ts';
import { nowMs } from './playback.ts';
import type { Recording } from './recording.ts';
import { countUntil } from './search.ts';
import { formatMember } from './words.ts';

const COLUMNS = 40;

const STATES = [
  ['fresh', 'well', 'up to date'],
  ['behind', 'late', 'stale, waiting for a purge'],
  ['reverted', 'alarm', 'stale, reverted by an older purge'],
] as const;

const count = (states: readonly CacheState[], wanted: CacheState): number =>
  states.filter((state) => state === wanted).length;

export function CacheGrid({ shown }: { readonly shown: Recording }): JSX.Element {
  const { purges, periods } = shown;
  const applied = countUntil(purges, nowMs.value, ({ atMs }) => atMs);
  const latest = periods.filter(
    ({ state, fromMs }) => state === 'waits' && fromMs <= nowMs.value,
  ).length;
  const states = useMemo(
    () => findCacheStates(purges.slice(0, applied), latest),
    [purges, applied, latest],
  );
  return (
    <div class="caches">
      <ul class="tally">
        {STATES.map(([state, color, title]) => (
          <li key={state} data-state={state} style={{ '--swatch': `var(--${color})` }}>
            <b>{count(states, state).toLocaleString('en')}</b> {title}
          </li>
        ))}
      </ul>
      <div class="regions">
        {Array.from({ length: REGIONS }, (_, region) => (
          <Region
            key={region}
            leader={region + 1}
            states={states.slice(region * CACHES_EACH, (region + 1) * CACHES_EACH)}
          />
        ))}
      </div>
    </div>
  );
}

function Region(props: {
  readonly leader: number;
  readonly states: readonly CacheState[];
}): JSX.Element {
  const { leader, states } = props;
  const canvas = useRef<HTMLCanvasElement>(null);
  const palette = colors.value;
  useLayoutEffect(() => {
    const context = canvas.current!.getContext('2d')!;
    for (const [wanted, color] of STATES) {
      context.fillStyle = palette[color];
      for (const [i, state] of states.entries()) {
        if (state === wanted) context.fillRect(i % COLUMNS, Math.floor(i / COLUMNS), 1, 1);
      }
    }
  });
  const name = `Region ${formatMember(leader)}`;
  const stale = `${formatFigure(1 - count(states, 'fresh') / states.length, 'share')} stale`;
  return (
    <div>
      <canvas
        ref={canvas}
        width={COLUMNS}
        height={CACHES_EACH / COLUMNS}
        role="img"
        aria-label={`${name}: ${stale}`}
      />
      <b>{name}</b> <span class="faint">{stale}</span>
    </div>
  );
}
