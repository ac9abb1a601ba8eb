/**
 * Each of two hosts uses QEMU to write a journal block and then a data block to the same disk. The
 * old host is frozen between its two writes, while the new host takes over.
 */
import { writeFileSync } from 'node:fs';
import { accepts } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'moved-device',
  about: "a frozen host can't corrupt a block device that has moved to another host",
  needs: { 'qemu-io': 'qemu-utils', nbdkit: 'nbdkit' },
  expected: {
    'journal on the disk': 'bbbb',
    'data on the disk': 'BBBB',
    'the stale write fails': true,
  },
  controls: [
    {
      change: 'hosts take the same lock, and connect straight to the NBD server',
      edits: [
        [
          'host.ts',
          'await attach()',
          "createConnection(Number(process.env.NBD_PORT), '127.0.0.1')",
        ],
      ],
      harm: { 'journal on the disk': 'bbbb', 'data on the disk': 'AAAA' },
    },
  ],
  async drive(app) {
    for (const name of ['NBD_PORT', 'PORT']) await app.assignPort(name);
    const port = Number(app.env.NBD_PORT);
    writeFileSync(app.path('disk.img'), Buffer.alloc(2 ** 20));
    app.start('nbdkit', `${locate('nbdkit')} -f --threads 1 -i 127.0.0.1 -p ${port} file disk.img`);
    await eventually(() => accepts(port), 'the NBD server');
    await app.serve('guard', 'guard.ts');
    const fill = (letter: string, offset: number) => [
      '-c',
      `write -q -P ${letter.charCodeAt(0)} ${offset} 4k`,
    ];
    const [late] = await app.overtake(
      { bytes: 'AAAAAAAAAAAAAAAA' },
      ['old-host', ['host.ts', ...fill('a', 0), ...fill('A', 4096)]],
      ['new-host', ['host.ts', ...fill('b', 0), ...fill('B', 4096)]],
    );
    const disk = app.read('disk.img');
    return {
      'journal on the disk': disk.slice(0, 4),
      'data on the disk': disk.slice(4096, 4100),
      'the stale write fails': late.includes('write failed'),
    };
  },
});
