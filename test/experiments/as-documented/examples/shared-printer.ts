/**
 * Anna's laptop goes to sleep after printing her first page, and wakes up in the middle of Ben's
 * print job.
 */

import { once } from 'node:events';
import { createServer } from 'node:net';
import { eventually } from '#support/waiting.ts';
import { PATIENCE_MS } from './support/program.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'shared-printer',
  about: "a laptop that wakes up from sleep can't print in the middle of someone else's job",
  expected: { 'pages in the tray': 'A1 B1 B2' },
  controls: [withoutGuard('guard.ts', 'stream', { 'pages in the tray': 'A1 B1 A2 B2' })],
  async drive(app, { cleanup }) {
    for (const name of ['PRINTER_PORT', 'PORT']) await app.assignPort(name);
    const tray: string[] = [];
    const printer = createServer((socket) => {
      socket.on('error', () => {});
      socket.on('data', (pages) => tray.push(...String(pages).trim().split('\n')));
    });
    await once(printer.listen(Number(app.env.PRINTER_PORT), '127.0.0.1'), 'listening');
    cleanup(() => printer.close());
    const printed = (page: string) => eventually(() => tray.includes(page), page, PATIENCE_MS);
    await app.serve('guard', 'guard.ts');

    const anna = app.start('anna', 'print.ts', { pauseAt: { bytes: 'A2\n' } });
    anna.child.stdin.write('A1\n');
    await printed('A1');
    anna.child.stdin.end('A2\n');
    await anna.paused();
    const ben = app.start('ben', 'print.ts');
    ben.child.stdin.write('B1\n');
    await printed('B1');
    await anna.resume();
    await anna.ended();
    ben.child.stdin.end('B2\n');
    await Promise.all([ben.succeeded(), printed('B2')]);
    return { 'pages in the tray': tray.join(' ') };
  },
});
