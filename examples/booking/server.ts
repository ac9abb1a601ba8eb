// Each replica serves the booking page and the console, and can run the nightly report. The
// replicas share nothing but the database.
import { once } from 'node:events';
import { serve } from '@hono/node-server';
import { desc, eq } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import { Hono } from 'hono';
import { basicAuth } from 'hono/basic-auth';
import { csrf } from 'hono/csrf';
import pg from 'pg';
import { page } from './page.ts';
import { bookings, reports, SEATS } from './schema.ts';

const { DATABASE_URL, ADMIN_PASSWORD, PORT = 3001, REPLICA = 'replica-1' } = process.env;
if (!ADMIN_PASSWORD) throw new Error('Set ADMIN_PASSWORD, or run npm start to generate one.');

const pool = new pg.Pool({ connectionString: DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const orm = drizzle(pool);
const holdfast = await createHoldfast(orm, { ttl: '5s', holder: REPLICA });

const book = (seat: string, customer: string) =>
  holdfast.withLock(`seats/${seat}`, async (tx) => {
    if (await tx.$count(bookings, eq(bookings.seat, seat))) return 'taken';
    await tx.insert(bookings).values({ seat, customer });
    return 'booked';
  });

// Every replica registers this schedule, but only one report is written each night.
const nightly = holdfast.schedule('nightly-report', '0 2 * * *', async (tx, run) => {
  const booked = await tx.$count(bookings);
  await tx.insert(reports).values({ at: run.scheduledAt, booked, replica: REPLICA });
});

const app = new Hono().use(csrf());

app.get('/', async (c) => {
  const booked = await orm.select().from(bookings);
  const latest = await orm.select().from(reports).orderBy(desc(reports.at)).limit(5);
  return c.html(page({ replica: REPLICA, booked, latest, query: c.req.query() }));
});

app.post('/seats/:seat', async (c) => {
  const seat = c.req.param('seat');
  const { customer } = await c.req.parseBody();
  if (!SEATS.includes(seat)) return c.notFound();
  if (typeof customer !== 'string' || !customer) return c.text('Please enter a name.', 400);
  const result = await book(seat, customer).catch((error) => {
    if (!HoldfastError.is(error)) throw error;
    console.log(`${REPLICA} could not book ${seat}: ${error.message}`);
    return 'failed';
  });
  return c.redirect(`/?${new URLSearchParams({ seat, customer, result })}`, 303);
});

app.use('/admin/*', basicAuth({ username: 'admin', password: ADMIN_PASSWORD }));
const showConsole = holdfast.console({
  path: '/admin/locks',
  authorize: () => true, // basicAuth covers this path
  label: 'booking',
  allowActions: true,
});
app.all('/admin/locks', (c) => showConsole(c.req.raw));
app.post('/admin/report', async (c) => {
  await nightly.triggerAndWait({ extra: true });
  return c.redirect('/', 303);
});

const server = serve({ fetch: app.fetch, hostname: '127.0.0.1', port: Number(PORT) }, () =>
  console.log(`${REPLICA} is listening on http://127.0.0.1:${PORT}/ (process ${process.pid})`),
);

process.once('SIGTERM', async () => {
  // In-flight requests still need `holdfast`, so give them ten seconds to finish first.
  await once(server.close(), 'close', { signal: AbortSignal.timeout(10_000) }).catch(() => {});
  await holdfast.close({ drain: '10s' });
  process.exit();
});
