/**
 * Starts the application with one command. One replica pauses in the middle of a booking, while
 * Chromium books the same seat through another.
 */

import { chromium } from 'playwright-core';
import { freePort } from '#support/servers/daemon.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { POSTGRES_NEEDS } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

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
    withoutGuard('server.ts', 'postgres', {
      harm: { 'guests on seat B4': 'Adelheid, Ben' },
      damage: 'Seat B4 is double-booked. The bookings table has both Adelheid and Ben in it.',
    }),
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
    const late = fetch(`${first}/seats/B4`, { method: 'POST', headers: { origin: first }, body });
    late.catch(() => {});
    await all.paused();
    await page.getByLabel('Your name').fill('Ben');
    await page.getByRole('button', { name: 'B4' }).click();
    app.say(String(await page.getByText('is yours').textContent()), 'ben');
    await all.resume();
    const result = new URL((await late).url).searchParams.get('result');

    await page.goto(third);
    await page.getByRole('button', { name: 'Run it now' }).click();
    app.say(String(await page.getByRole('listitem').first().textContent()), 'report');
    const guests = String(
      await page.getByRole('button', { name: 'B4' }).locator('small').textContent(),
    );
    const reports = await page.getByRole('listitem').count();
    await page.getByRole('link', { name: 'Console' }).click();
    await page
      .getByRole('link', { name: /schedules/i })
      .first()
      .click();
    await page.getByText('nightly-report').first().waitFor();
    return {
      'guests on seat B4': guests.split(', ').sort().join(', '),
      'response to Adelheid': String(result),
      'reports from one run': reports,
      'console without a login': (await fetch(`${third}/admin/locks`)).status,
    };
  },
});
