/**
 * Starts the application with one command. One replica pauses in the middle of a booking, while
 * Chromium books the same seat through another.
 */

import pg from 'pg';
import { chromium } from 'playwright-core';
import { freePort } from '#support/servers/daemon.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { POSTGRES_NEEDS } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'booking',
  about:
    "a full application with three replicas doesn't double-book a seat when one replica pauses",
  needs: { ...POSTGRES_NEEDS, chromium: 'chromium' },
  expected: {
    'guests on seat B4': 'Ben',
    'response to Adelheid': 'failed',
    'reports from one run': 1,
    'console without a login': 401,
  },
  outcome: 'Ben is the only guest on seat B4, and Adelheid was told that her booking failed.',
  controls: [
    {
      name: 'without the guard',
      change:
        "server.ts locks the seat and opens a transaction, but the database doesn't check the lock",
      edits: [
        ['server.ts', 'holdfast.withLock(', 'holdfast.locks.withLock('],
        ['server.ts', '`, async (tx) => {', '`, () => orm.transaction(async (tx) => {'],
        ['server.ts', "return 'booked';\n  })", "return 'booked';\n  }))"],
      ],
      harm: { 'guests on seat B4': 'Adelheid, Ben' },
      damage:
        'Seat B4 is double-booked, because replica-1 only noticed its expired lock after committing.',
    },
  ],
  async drive(app, { cleanup }) {
    const ports = [await freePort(), await freePort(), await freePort()];
    const [first = '', second = '', third = ''] = ports.map((port) => `http://127.0.0.1:${port}`);
    const all = app.start('npm start', 'start.ts', {
      env: { PORTS: ports.join() },
      pauseAt: { bytes: 'Adelheid' },
    });
    cleanup(async () => {
      if (all.output.includes('PAUSED')) process.kill(await all.paused(), 'SIGCONT');
      await all.stop();
    });
    const [, password = ''] = await all.printed(/password (\S+)(.*listening on){3}/s);
    const browser = await chromium.launch({
      executablePath: locate('chromium')!,
      args: ['--no-sandbox'],
    });
    cleanup(() => browser.close());
    const page = await browser.newPage({ httpCredentials: { username: 'admin', password } });
    await page.goto(second);

    const body = new URLSearchParams({ customer: 'Adelheid' });
    app.say('asks replica-1 for seat B4', 'adelheid');
    const late = fetch(`${first}/seats/B4`, { method: 'POST', headers: { origin: first }, body });
    late.catch(() => {});
    await all.paused();
    app.say(
      "is the paused process. It has found the seat free, but hasn't booked it.",
      'replica-1',
    );
    app.say('asks replica-2 for seat B4', 'ben');
    await page.getByLabel('Your name').fill('Ben');
    await page.getByRole('button', { name: 'B4' }).click();
    app.say(String(await page.getByText('is yours').textContent()), 'ben');
    await all.resume();
    const result = new URL((await late).url).searchParams.get('result');
    const [, host] = await all.printed(/Its data is in (\S+)/);
    const pool = new pg.Pool({ host, user: 'postgres', database: 'postgres' });
    const { rows } = await pool
      .query("select customer from bookings where seat = 'B4' order by 1")
      .finally(() => pool.end());
    const guests = rows.map(({ customer }) => customer).join(', ');
    app.highlight(`has seat B4 booked for ${guests}`, 'database');

    await page.goto(third);
    await page.getByRole('button', { name: 'Run it now' }).click();
    app.say(String(await page.getByRole('listitem').first().textContent()), 'report');
    const reports = await page.getByRole('listitem').count();
    await page.getByRole('link', { name: 'Console' }).click();
    await page
      .getByRole('link', { name: /schedules/i })
      .first()
      .click();
    await page.getByText('nightly-report').first().waitFor();
    return {
      'guests on seat B4': guests,
      'response to Adelheid': String(result),
      'reports from one run': reports,
      'console without a login': (await fetch(`${third}/admin/locks`)).status,
    };
  },
});
