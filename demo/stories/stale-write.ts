/**
 * A worker freezes while it holds the lock on a seat, and writes after another worker has sold that
 * seat.
 */
import { once } from 'node:events';
import type { Story, StoryRun } from './story.ts';

export const staleWrite: Story = {
  id: 'stale-write',
  title: 'A stale write is rejected',
  summary:
    'A worker freezes while it holds the lock on a seat. Another worker sells the seat, and then the first one wakes up and tries to sell it too.',
  buttons: {
    'Freeze a lock holder': (run) => sellSeat(run, true),
    'Without fencing': (run) => sellSeat(run, false),
  },
};

async function sellSeat(run: StoryRun, isFenced: boolean): Promise<void> {
  const { number: seat, workers, pool, signal, say } = run;
  const [first, second] = workers;
  say({
    text: `Two orders come in for seat ${seat}.`,
    link: { text: 'Watch the lock', href: `#/queue/seats%2F${seat}` },
  });

  first.send({ seat, order: 'order A', freezes: true, isFenced });
  await once(first, 'frozen', { signal });
  second.send({ seat, order: 'order B', freezes: false, isFenced });
  await Promise.all(workers.map((worker) => once(worker, 'booking-finished', { signal })));

  const { rows } = await pool.query(`select order_id from tickets where seat = ${seat} order by 1`);
  const orders = rows.map((row) => row.order_id).join(' and ');
  if (rows.length === 1) say({ text: `Seat ${seat} was sold once, to ${orders}.`, tone: 'good' });
  else say({ text: `Seat ${seat} was sold ${rows.length} times.`, tone: 'bad' });
}
