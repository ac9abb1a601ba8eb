/** Tests how the supervisor tells that a command's processes have exited. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, onTestFinished, test } from 'vitest';
import { eventually } from '#support/waiting.ts';
import { signalSession } from './process-groups.ts';

test.runIf(process.platform === 'linux')(
  'a process session that only contains zombies counts as exited',
  async () => {
    // The shell is replaced by `sleep`, which never reaps its child, so the child becomes a zombie.
    const script = `setsid sh -c 'echo $$; exec sleep 600' & exec sleep 600`;
    const parent = spawn('sh', ['-c', script], { stdio: ['ignore', 'pipe', 'inherit'] });
    onTestFinished(() => void parent.kill('SIGKILL'));
    const leader = Number(String(await once(parent.stdout, 'data')));
    expect(signalSession(leader, 'SIGKILL')).toBe(true);
    await eventually(() => !signalSession(leader, 'SIGKILL'), 'the end of the session');
    expect(process.kill(leader, 0)).toBe(true);
  },
);
