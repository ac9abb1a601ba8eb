/**
 * A worker process. It's an ordinary Holdfast application, except that it narrates what it does and
 * can freeze on request.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { HoldfastError } from 'holdfast';
import type pg from 'pg';
import { connect, TTL_SECONDS } from './connect.ts';
import { report } from './parent.ts';
import type { Booking, Step, StoryId } from './protocol.ts';
import { readSettings } from './settings.ts';

const FREEZE_SECONDS = 2 * TTL_SECONDS;

const name = process.argv[2]!;
const settings = readSettings();
const { pool, holdfast } = await connect(name, settings);

async function book({ seat, order, freezes, isFenced }: Booking): Promise<void> {
  const lock = `seats/${seat}`;
  await holdfast.locks.withLock(lock, async (grant) => {
    const { rowCount } = await holdfast.withFence(grant, (tx) =>
      tx.query('select from tickets where seat = $1', [seat]),
    );
    if (rowCount !== 0) return say('stale-write', `sees that seat ${seat} is already sold.`);
    await say(
      'stale-write',
      `gets the lock with fencing token ${grant.token}. Seat ${seat} is free.`,
    );
    // If we passed the grant itself, Holdfast would notice the expired lease without asking the
    // database. We pass a plain copy, like the one you'd send to another service, to show that the
    // database rejects the token on its own.
    const token = grant.toJSON();
    if (freezes) await freeze();

    const sell = (tx: pg.PoolClient) =>
      tx.query('insert into tickets values ($1, $2)', [seat, order]);
    try {
      await (isFenced ? holdfast.withFence(token, sell, { lock }) : plainTransaction(sell));
      await say('stale-write', `sells seat ${seat} to ${order}.`);
      // Keep the lock for a moment, so that its token fits on a bar in the console's timeline.
      if (!freezes) await sleep(3_000);
    } catch (error) {
      if (!HoldfastError.is(error, 'stale-token')) throw error;
      const text = `tries to sell the seat, but its token ${grant.token} is older than token ${error.details.mark}, so the database rejects the write.`;
      await say('stale-write', text, { text: 'See the rejected write', href: '#/rejections' });
    }
  });
}

holdfast.defineJob(
  'import',
  async ({ pages }: { pages: number }, job) => {
    const start = job.checkpoint === 0 ? 'starts the import' : 'resumes the import';
    await say('crashed-worker', `${start} at page ${job.checkpoint + 1}.`);
    for (let page = job.checkpoint + 1; page <= pages; page++) {
      await sleep(400, undefined, { signal: job.signal }); // Download the page.
      await job.saveCheckpoint(page, (tx) =>
        tx.query('insert into imported_pages values ($1, $2, $3)', [job.id, page, name]),
      );
    }
  },
  { initialCheckpoint: 0 },
);

holdfast.defineJob(
  'webhook',
  async ({ account, event }: { account: string; event: number }, job) => {
    await say('ordering-key', `starts event ${event} for ${account}.`);
    await sleep(2_000, undefined, { signal: job.signal }); // Process the event.
    await job.complete(async (tx) => {
      await tx.query('insert into webhook_log (account, event) values ($1, $2)', [account, event]);
    });
  },
);

// This provider doesn't support idempotency keys, so Holdfast never retries the call on its own.
holdfast.defineJob('payment', (payment: { order: string; cents: number }, job) =>
  job.effect(
    `charge/${payment.order}`,
    async ({ payload }) => {
      await say('payment', `asks the payment provider to charge ${payload.order}.`);
      const body = JSON.stringify(payload);
      return await (await fetch(settings.providerUrl, { method: 'POST', body })).json();
    },
    {
      payload: payment,
      store: async (tx, charge, { order }) => {
        await tx.query('insert into receipts values ($1, $2)', [order, JSON.stringify(charge)]);
      },
    },
  ),
);

// The rest is background traffic, so that the console has a leader, a schedule, and some throughput
// to show.
const emails = holdfast.defineJob('email', async (_payload: { reader: number }) => {
  await sleep(100 + Math.random() * 700);
});
holdfast.schedule('newsletter', '*/5 * * * * *', async (tx) => {
  const length = 1 + Math.floor(Math.random() * 6);
  const batch = Array.from({ length }, (_, reader) => ({ payload: { reader } }));
  await emails.enqueueMany(batch, { tx });
});
void holdfast.election('feed-poller').lead(async ({ signal }) => {
  while (!signal.aborted) await sleep(1_000);
});

process.on('message', async (booking: Booking) => {
  await book(booking).catch((error) => {
    const isLost = HoldfastError.is(error, 'lock-lost');
    return say('stale-write', isLost ? 'finds out that it had lost the lock.' : `fails: ${error}`);
  });
  await report({ type: 'booking-finished' });
});
await report({ type: 'running' });

/**
 * Blocks the event loop like a long garbage collection pause, so that no timer fires and no lease
 * is renewed.
 */
async function freeze(): Promise<void> {
  // PGlite runs one transaction at a time, so freezing in the middle of one would block every other
  // process. Holding the pool's only connection rules that out.
  const connection = await pool.connect();
  await say('stale-write', `freezes for ${FREEZE_SECONDS} seconds, so its lock will expire.`);
  await report({ type: 'frozen' });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, FREEZE_SECONDS * 1_000);
  connection.release();
  await report({ type: 'running' });
  await say('stale-write', 'wakes up and carries on as if it still held the lock.');
}

/**
 * A transaction that doesn't check any fencing token, which is what you'd write with most lock
 * libraries.
 */
async function plainTransaction(write: (tx: pg.PoolClient) => Promise<unknown>): Promise<void> {
  const connection = await pool.connect();
  try {
    await connection.query('begin');
    await write(connection);
  } finally {
    // If the write failed, PostgreSQL turns this commit into a rollback.
    await connection.query('commit').finally(() => connection.release());
  }
}

function say(story: StoryId, text: string, link?: Step['link']): Promise<void> {
  return report({ type: 'step', story, step: { text: `${name} ${text}`, ...(link && { link }) } });
}
