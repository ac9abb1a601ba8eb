/** Tests the process that kills a command when its lock is lost. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, onTestFinished, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import type { Order } from './supervisor.ts';

test('a command that ignores SIGTERM still gets SIGKILL, even if the lock is renewed in between', async () => {
  const supervisor = spawn(process.execPath, [MAIN, 'supervise'], {
    detached: true,
    stdio: ['ignore', 'pipe', 'ignore', 'ipc'],
  });
  onTestFinished(() => {
    if (supervisor.signalCode === null) process.kill(-supervisor.pid!, 'SIGKILL');
  });
  const send = (order: Order): boolean => supervisor.send(order);
  const extend = (ms: number, graceMs: number): boolean =>
    send({ type: 'extend', atNs: `${process.hrtime.bigint() + BigInt(ms * 1e6)}`, graceMs });
  const script = `trap 'echo terminated' TERM; echo begun; while :; do sleep 0.05; done`;
  const exited = once(supervisor, 'exit');
  extend(600_000, 1_000);
  send({ type: 'start', command: ['sh', '-c', script], env: process.env });
  await once(supervisor.stdout!, 'data');
  extend(2_000, 2_000);
  await Promise.race([once(supervisor.stdout!, 'data'), exited]);
  extend(600_000, 1_000);
  expect(await exited).toEqual([null, 'SIGKILL']);
}, 60_000);
