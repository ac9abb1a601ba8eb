/** Tests the sockets that processes use to show that they're alive. */

import { spawnSync } from 'node:child_process';
import { linkSync, lstatSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { listenIn, probeSocket, removeDeadSocket } from './local-socket.ts';

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-socket-'));
});

afterEach(() => rmSync(directory, { recursive: true, force: true }));

describe('a local socket', () => {
  test("counts as alive while it's listening, and leaves no file behind", async () => {
    expect(await probeSocket(directory, 'a.sock')).toBe('missing');
    const socket = await listenIn(directory, 'a.sock');
    expect(await probeSocket(directory, 'a.sock')).toBe('alive');
    await socket.close();
    expect(readdirSync(directory)).toEqual([]);
  });

  test('refuses connections when its process was killed', async () => {
    const program = `require('net').createServer().listen(${JSON.stringify(join(directory, 'b.sock'))}, () => process.kill(process.pid, 'SIGKILL'))`;
    spawnSync(process.execPath, ['-e', program]);
    expect(await probeSocket(directory, 'b.sock')).toBe('refused');
  });

  test('works in a directory whose path exceeds the length limit for sockets', async () => {
    const deep = join(directory, 'x'.repeat(100), 'y'.repeat(100));
    mkdirSync(deep, { recursive: true });
    const socket = await listenIn(deep, 'c.sock');
    expect(await probeSocket(deep, 'c.sock')).toBe('alive');
    await socket.close();
    expect(await probeSocket(deep, 'c.sock')).toBe('missing');
  });

  test.runIf(process.platform === 'linux')(
    'is removed once its process is dead, even if its hard links change during the probe',
    async () => {
      const [path, link] = [join(directory, 'e.sock'), join(directory, 'link')];
      (await listenIn(directory, 'e.sock')).stop();
      const { ctimeMs } = lstatSync(path);
      const removing = removeDeadSocket(path);
      // File times are coarse, so it can take a few milliseconds for a change to show.
      while (lstatSync(path).ctimeMs === ctimeMs) {
        linkSync(path, link);
        rmSync(link);
      }
      await removing;
      expect(readdirSync(directory)).toEqual([]);
    },
  );

  test.runIf(process.platform === 'linux')(
    'is only removed once its process is dead, however long its path is',
    async () => {
      for (let length = 90; length <= 120; length++) {
        const deep = join(directory, 'x').padEnd(length, 'x');
        mkdirSync(deep);
        const socket = await listenIn(deep, 'd.sock');
        await removeDeadSocket(join(deep, 'd.sock'));
        expect(readdirSync(deep), `alive, ${length}`).toEqual(['d.sock']);
        socket.stop();
        await removeDeadSocket(join(deep, 'd.sock'));
        expect(readdirSync(deep), `dead, ${length}`).toEqual([]);
      }
    },
  );
});
