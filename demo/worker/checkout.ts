/** A job that saves an order and then charges the customer's card. */
import { setTimeout as sleep } from 'node:timers/promises';
import { callService, holdfast, narrate } from './shared.ts';

const say = narrate('checkout');
const WORKING = { activity: { kind: 'holding', label: 'has the job' } } as const;

holdfast.defineJob(
  'checkout',
  async (_payload: null, job) => {
    if (job.checkpoint === 'new') {
      await say('starts the job, and saves the order along with a checkpoint.', WORKING);
      await job.saveCheckpoint('saved', (tx) =>
        tx.query('insert into orders values ($1)', [job.id]),
      );
    } else {
      await say("resumes the job from its checkpoint, so the order isn't saved again.", WORKING);
    }
    await sleep(1_500, undefined, { signal: job.signal }); // Work out the total.

    // This provider doesn't support idempotency keys, so Holdfast never retries the call on its own.
    await job.effect(
      `charge/${job.id}`,
      async ({ payload, signal }) => {
        await say('asks the payment provider to charge the card.');
        return await callService(`/charges?order=${payload.order}`, { method: 'POST', signal });
      },
      {
        payload: { order: job.id },
        // A successor waits this long for the response, in case the first worker is only slow.
        timeout: '4s',
        async store(tx, charge, { order }) {
          await tx.query('update orders set charge = $1 where id = $2', [charge, order]);
        },
      },
    );
    await say('finishes the job.', { activity: { kind: 'idle' } });
  },
  { initialCheckpoint: 'new' as 'new' | 'saved' },
);
