/** Tests how a guest tells whether the owner's process is stopped. */

import { spawn } from 'node:child_process';
import { hostname } from 'node:os';
import { expect, onTestFinished, test } from 'vitest';
import { eventually } from '#support/waiting.ts';
import type { Owner } from '../../storage/file/owner.ts';
import { isStopped } from './owner-process.ts';

test.runIf(process.platform === 'linux')(
  "an owner on another host isn't mistaken for a stopped local process with the same pid",
  async () => {
    const child = spawn('sleep', ['60']);
    onTestFinished(() => void child.kill('SIGKILL'));
    const local = { pid: child.pid, host: hostname() } as Owner;
    expect(isStopped(local)).toBe(false);
    child.kill('SIGSTOP');
    await eventually(() => isStopped(local), 'the process to stop');
    expect(isStopped({ ...local, host: `not-${hostname()}` })).toBe(false);
  },
);
