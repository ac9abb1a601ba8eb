/** Bills every customer on the first of the month. One worker at a time leads each run. */
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { CUSTOMERS } from '../settings.ts';
import { holdfast, isProtected, narrate, plainTransaction, worker } from './shared.ts';

const say = narrate('billing');

holdfast.defineJob(
  'billing',
  async (_run, job) => {
    const start = job.attempt === 1 ? 'leads the run' : 'takes over the run';
    await say(`${start}, starting with ${CUSTOMERS[job.checkpoint]}.`, {
      activity: { kind: 'holding', label: 'billing' },
    });
    for (const [index, customer] of CUSTOMERS.entries().drop(job.checkpoint)) {
      await sleep(400, undefined, { signal: job.signal }); // Add up the customer's usage.
      const bill = (tx: pg.PoolClient) =>
        tx.query('insert into bills values ($1, $2, $3)', [job.id, customer, worker]);
      // A checkpoint commits in the same transaction as the bill, so the two can't disagree.
      if (isProtected('billing')) await job.saveCheckpoint(index + 1, bill);
      else await plainTransaction(bill);
    }
    await say('finishes the run.', { activity: { kind: 'idle' } });
  },
  { cron: '0 2 1 * *', initialCheckpoint: 0 },
);
