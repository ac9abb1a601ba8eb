/** A worker freezes while it holds the lock on a seat, and writes after that seat has been sold. */
import { once } from 'node:events';
import type { Verdict } from '../protocol.ts';
import { SEAT_LOCK } from '../settings.ts';
import { queryWrites, type Story, type StoryRun, until } from './story.ts';

export const staleWrite: Story = {
  id: 'stale-write',
  title: 'A lock holder freezes',
  summary:
    'A worker freezes while it holds the lock on a seat. The lock expires, and another worker sells the seat. Then the first worker wakes up and tries to sell it too.',
  button: 'Freeze a lock holder',
  unprotectedButton: 'Try it without fencing',
  resource: 'Tickets in the database',
  consolePage: `#/queue/${encodeURIComponent(SEAT_LOCK)}`,
  play,
};

async function play({ holdfast, workers, pool, signal, showWrites }: StoryRun): Promise<Verdict> {
  const [first, second] = workers;
  // A sale from an interrupted run may still be waiting for the lock.
  await until(signal, async () => !(await holdfast.locks.inspect(SEAT_LOCK)).holder);
  await pool.query('delete from tickets');
  showWrites(() => queryWrites(pool, "select 'Seat 7' as item, worker, at from tickets"));

  first.send({ type: 'sell-seat', customer: 'Ada', freezes: true });
  await Promise.race(['frozen', 'sale-finished'].map((event) => once(first, event, { signal })));
  if (first.state.status !== 'frozen') throw new Error(`${first.name} lost the lock too early.`);
  second.send({ type: 'sell-seat', customer: 'Ben', freezes: false });
  await Promise.all(workers.map((worker) => once(worker, 'sale-finished', { signal })));

  const { rows } = await pool.query('select customer from tickets order by at');
  const owners = rows.map(({ customer }) => customer).join(' and ');
  if (!owners.includes('Ben')) throw new Error(`${second.name} didn't sell the seat in time.`);
  if (rows.length > 1)
    return {
      outcome: 'damage',
      headline: `Seat 7 was sold twice, to ${owners}.`,
      explanation:
        'Both workers took the lock, but nothing stopped the first one from writing after its lock had expired.',
    };
  return {
    outcome: 'safe',
    headline: `Seat 7 was sold once, to ${owners}.`,
    explanation:
      'Each holder of a lock gets a higher fencing token. Once the database has seen a token, it rejects every write with a lower one.',
  };
}
