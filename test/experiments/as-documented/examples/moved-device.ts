/**
 * Each of two hosts uses QEMU to write a journal block and then a data block to the same disk. The
 * old host is frozen between its two writes, while the new host takes over.
 */
import { writeFileSync } from 'node:fs';
import { accepts } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import type { Results } from '../../../../scripts/experiment.ts';
import { locate } from '../../../../scripts/packages.mjs';
import type { Application } from './support/application.ts';
import { onDirectoryAndEtcd } from './support/quorum.ts';
import { defineStory } from './support/story.ts';

const FAILED = /write failed/;

export const story = defineStory({
  name: 'moved-device',
  about: "a frozen host can't corrupt a block device that has moved to another host",
  needs: { 'qemu-io': 'qemu-utils', nbdkit: 'nbdkit' },
  parts: onDirectoryAndEtcd(drive),
  expected: {
    'journal on the disk': 'bbbb',
    'data on the disk': 'BBBB',
    'the stale write fails': true,
  },
  outcome: "The journal and the data on the disk are both the new host's.",
  controls: [
    {
      name: 'without the guard',
      change: 'host.ts takes the same lock, but connects straight to the NBD server',
      edits: [
        [
          'host.ts',
          'await attach()',
          "createConnection(Number(process.env.NBD_PORT), '127.0.0.1')",
        ],
      ],
      harm: { 'journal on the disk': 'bbbb', 'data on the disk': 'AAAA' },
      damage: "The disk is corrupt. It has the new host's journal and the old host's data.",
    },
  ],
});

async function drive(app: Application): Promise<Results> {
  for (const name of ['NBD_PORT', 'PORT']) await app.assignPort(name);
  const port = Number(app.env.NBD_PORT);
  writeFileSync(app.path('disk.img'), Buffer.alloc(2 ** 20));
  app.start('nbdkit', `${locate('nbdkit')} -f --threads 1 -i 127.0.0.1 -p ${port} file disk.img`);
  await eventually(() => accepts(port), 'the NBD server');
  await app.serve('guard', 'guard.ts', { isQuiet: true });
  const readDisk = (): [journal: string, data: string] => {
    const disk = app.read('disk.img').replaceAll('\0', '-');
    return [disk.slice(0, 4), disk.slice(4096, 4100)];
  };
  const describeDisk = (): string => `has the journal ${readDisk().join(' and the data ')}`;

  const oldHost = app.start('old-host', ['host.ts', ...fill('a', 0), ...fill('A', 4096)], {
    pauseAt: { bytes: 'AAAAAAAA' },
    highlight: FAILED,
  });
  await oldHost.paused();
  app.say(describeDisk(), 'disk');
  await app.run('new-host', ['host.ts', ...fill('b', 0), ...fill('B', 4096)]);
  app.say(describeDisk(), 'disk');
  await oldHost.resume();
  const late = await oldHost.ended();
  app.highlight(describeDisk(), 'disk');
  const [journal, data] = readDisk();
  return {
    'journal on the disk': journal,
    'data on the disk': data,
    'the stale write fails': FAILED.test(late),
  };
}

/** Returns the arguments that make qemu-io fill a block with a letter. */
function fill(letter: string, offset: number): string[] {
  return ['-c', `write -q -P ${letter.charCodeAt(0)} ${offset} 4k`];
}
