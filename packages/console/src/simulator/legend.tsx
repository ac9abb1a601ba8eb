/** Explains the symbols on the stage. */
import type { JSX } from 'preact';
import type { Scene } from './scenes.ts';

type Entry = readonly [kind: string, title: string, path: string];

const [DOT, LINE] = ['M8 8h0', 'M1 8h14'];

const MEMBERS: readonly Entry[] = [
  ['ring', 'timer', 'M8 2a6 6 0 1 1-6 6'],
  ['message', 'message', DOT],
  ['vote', 'vote', DOT],
  ['grant', 'lock', DOT],
  ['lost', 'lost', 'M4 4l8 8m0-8l-8 8'],
  ['broken', 'cut', LINE],
];

const ENTRIES: Readonly<Record<Scene['view'], readonly Entry[]>> = {
  members: MEMBERS,
  delay: MEMBERS,
  mesh: [
    ['grant', 'token', DOT],
    ['own', 'link', LINE],
    ['repaired', 'new link', LINE],
    ['broken', 'out of range', LINE],
  ],
  queue: [
    ['token', 'token', 'M5 1h6v14H5z'],
    ['frame', 'jumbo frame, as wide as the time it takes to send', 'M0 3h16v10H0z'],
  ],
  caches: [],
};

export function Legend({ view }: Pick<Scene, 'view'>): JSX.Element {
  return (
    <ul class="symbols">
      {ENTRIES[view].map(([kind, title, path]) => (
        <li key={kind}>
          <svg viewBox="0 0 16 16" aria-hidden="true">
            <path class={kind} d={path} />
          </svg>
          {title}
        </li>
      ))}
    </ul>
  );
}
