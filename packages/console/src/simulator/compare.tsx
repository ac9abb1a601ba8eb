/** Compares how the algorithms' message counts grow with group size, and how they handle faults. */
import { signal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { CATALOG, type KnownAlgorithm } from '../../../simulator/src/catalog.ts';
import { RUNS, TROUBLES, type Trouble } from '../../../simulator/src/fault-table.ts';
import { loadOf, SIZES } from './costs.ts';
import { Select } from './fields.tsx';
import { startTask } from './start-task.ts';
import { Table } from './table.tsx';
import type { SafetyResult, Tasks } from './worker.ts';

const LOCKS = CATALOG.filter(({ purpose }) => purpose === 'lock');

const safety = signal<readonly SafetyResult[]>([]);
const costs = signal<readonly Tasks['costs'][1][]>([]);

export function Compare({ query }: { readonly query: URLSearchParams }): JSX.Element {
  const name = query.get('algorithm') ?? '';
  const entry = LOCKS.find((known) => known.name === name) ?? LOCKS[0]!;
  useEffect(() => {
    costs.value = [];
    return startTask('costs', entry.name, (cost) => {
      costs.value = [...costs.value, cost];
    });
  }, [entry]);
  useEffect(() => {
    safety.value = [];
    return startTask('safety', undefined, (result) => {
      safety.value = [...safety.value, result];
    });
  }, []);
  return (
    <article class="compare">
      <h1>Which algorithm fits?</h1>
      <h2>Messages per lock acquisition</h2>
      <p>
        The lines show what theory predicts, on a logarithmic scale. The dots were just measured in
        your browser.
      </p>
      <Select
        label="Algorithm"
        value={entry.name}
        options={LOCKS.map((lock) => [lock.name, lock.name])}
        onChoose={(algorithm) => {
          location.hash = `#/compare?${new URLSearchParams({ algorithm })}`;
        }}
      />
      <Chart entry={entry} />
      <h2>How do they handle faults?</h2>
      <p>
        Each cell summarizes {RUNS} random runs with one kind of fault. ✓ means that no stale write
        was accepted and every live member eventually got the lock. <i>Stuck in 3</i> means that
        some members never got it in 3 runs, and <i>blocked</i> means that the majority had to wait
        for a partition to heal. With <i>crash</i>, a different member stays down in each run. With{' '}
        <i>leave</i>, several members do, but never the first three.
      </p>
      <Table
        label="Faults by algorithm"
        head={['Algorithm', ...TROUBLES]}
        rows={LOCKS.map((lock) => [
          lock.name,
          ...TROUBLES.map((trouble) => describeSafety(lock.name, trouble)),
        ])}
      />
    </article>
  );
}

const SIZE_MAX = SIZES.at(-1)!;
const [WIDTH, HEIGHT, EDGE, LABELS_WIDTH, LABEL_HEIGHT] = [440, 320, 34, 180, 13];
const x = (members: number): number => EDGE + (members / SIZE_MAX) * (WIDTH - EDGE - LABELS_WIDTH);

function messagesOf(entry: KnownAlgorithm, members: number): number {
  return entry.costs[loadOf(entry)]!({ members, delayMs: 1, writeMs: 0 }).messages;
}

const MOST = Math.max(...LOCKS.map((lock) => messagesOf(lock, SIZE_MAX)));
const y = (messages: number): number =>
  HEIGHT - EDGE - (Math.log(messages) / Math.log(MOST)) * (HEIGHT - EDGE - 10);

/** Labels each curve at its right end, and moves a label down if it would overlap another. */
function drawLabels(): JSX.Element[] {
  const ends = LOCKS.map((lock) => ({ name: lock.name, end: y(messagesOf(lock, SIZE_MAX)) }));
  const left = x(SIZE_MAX);
  let top = -LABEL_HEIGHT;
  return ends
    .sort((a, b) => a.end - b.end)
    .map(({ name, end }) => {
      top = Math.max(end, top + LABEL_HEIGHT);
      return (
        <g key={name}>
          <polyline points={`${left},${end} ${left + 10},${top}`} />
          <text x={left + 12} y={top + 4}>
            {name}
          </text>
        </g>
      );
    });
}

function Chart({ entry }: { readonly entry: KnownAlgorithm }): JSX.Element {
  const line = (other: KnownAlgorithm): string =>
    Array.from({ length: SIZE_MAX - 1 }, (_, i) => i + 2)
      .map((members) => `${x(members)},${y(messagesOf(other, members))}`)
      .join(' ');
  const figures = costs.value.map(
    ({ members, messages }) => `${members} members: ${+messages.toFixed(2)} messages`,
  );
  return (
    <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} role="img" aria-label={figures.join('; ')}>
      {LOCKS.map((lock) => (
        <polyline key={lock.name} class={lock === entry ? 'chosen' : ''} points={line(lock)} />
      ))}
      {costs.value.map(({ members, messages }) => (
        <circle key={members} cx={x(members)} cy={y(messages)} r="5" fill="currentcolor" />
      ))}
      {drawLabels()}
      {SIZES.map((size) => (
        <text key={size} x={x(size)} y={HEIGHT - 16}>
          {size}
        </text>
      ))}
      <text x={x(SIZE_MAX / 2)} y={HEIGHT - 2}>
        members
      </text>
      {[1, 3, 10, 30, 100].map((messages) => (
        <text key={messages} x={EDGE / 2} y={y(messages) + 4}>
          {messages}
        </text>
      ))}
    </svg>
  );
}

function describeSafety(algorithm: string, trouble: Trouble): ComponentChildren {
  const result = safety.value.find((own) => own.algorithm === algorithm && own.trouble === trouble);
  if (!result) return '…';
  if (result.unsafe > 0) return <b class="damage">stale write in {result.unsafe}</b>;
  if (result.stuck > 0) return `stuck in ${result.stuck}`;
  return result.halted > 0 ? `blocked in ${result.halted}` : '✓';
}
