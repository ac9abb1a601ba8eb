/**
 * Checks that a program that never calls `close` still releases its locks and exits once it has
 * nothing left to do.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import { bundled } from '../../scripts/bundled.ts';

const CLIENT = JSON.stringify(bundled('packages/holdfast/src/client/client.ts'));

/** Runs a program with a client `locks`. Returns its exit code, or `null` if it had to be killed. */
async function run(url: string, work: string): Promise<number | null> {
  const program = `
    const { once } = await import('node:events');
    const { connect } = await import(${CLIENT});
    const options = { ttl: '5m' };
    const locks = await connect(${JSON.stringify(url)}, options);
    ${work}
  `;
  const args = ['--input-type=module', '--eval', program];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'inherit', 'inherit'] });
  const timer = setTimeout(() => child.kill('SIGKILL'), 40_000);
  const [code] = await once(child, 'exit');
  clearTimeout(timer);
  return code;
}

const HANDOVER = `
  const grant = await locks.acquire('a');
  const waiting = locks.acquire('a');
  await new Promise((resolve) => setTimeout(resolve, 300));
  await grant.release();
  await waiting;
`;

async function inDirectory(work: (url: string) => Promise<void>): Promise<void> {
  const path = await mkdtemp(join(tmpdir(), 'holdfast-ending-'));
  try {
    await work(`file:${path}`);
  } finally {
    await rm(path, { recursive: true, force: true });
  }
}

it('a program on a memory backend exits without close', async () => {
  expect(await run('memory:', HANDOVER)).toBe(0);
});

it('a program on a file backend exits and frees its locks without calling close', () =>
  inDirectory(async (url) => {
    expect(await run(url, HANDOVER)).toBe(0);
    await using next = await connect(url);
    await next.acquire('a', { waitTimeout: '10s' });
  }));

it('programs that share a directory exit without close', () =>
  inDirectory(async (url) => {
    const work = `await locks.withLock('a', () => {});`;
    expect(await Promise.all([run(url, work), run(url, work)])).toEqual([0, 0]);
  }));

it('a program with two clients on one directory exits without close', () =>
  inDirectory(async (url) => {
    const work = `
      const other = await connect(${JSON.stringify(url)});
      await other.withLock('a', () => locks.withLock('b', () => {}));
    `;
    expect(await run(url, work)).toBe(0);
  }));

const WAITS = [
  ['call', `await locks.barrier('a').hold(); await locks.barrier('a').wait();`],
  ['reader', `for await (const leader of locks.election('a').observe());`],
  ['leader', `await locks.election('b').lead(({ signal }) => once(signal, 'abort'));`],
] as const;
/** This timer runs only if something else keeps the program running. */
const EXIT_LATER = 'setTimeout(() => process.exit(7), 500).unref();';

it.each(WAITS)('a waiting %s keeps a program running', async (_what, wait) => {
  expect(await run('memory:', EXIT_LATER + wait)).toBe(7);
});

it.each([`{ waitTimeout: 'soon' }`, `{ signal: new AbortController() }`])(
  'a call with the invalid option %s does not keep a program running',
  async (options) => {
    const call = `await locks.acquire('a', ${options}).catch(() => {});`;
    expect(await run('memory:', EXIT_LATER + call)).toBe(0);
  },
);

interface Started {
  readonly url: string;
  stop(): Promise<void>;
}

async function startEtcdMember(): Promise<Started> {
  const member = await startEtcd();
  return { url: member.url.replace('http:', 'etcd:'), stop: () => member.stop() };
}

/** These backends keep connections and timers open even while the client is idle. */
describe.each([
  { name: 'etcd', commands: ['etcd'], start: startEtcdMember },
  {
    name: 'PostgreSQL',
    commands: postgresCommands,
    start: startPostgres,
  },
])('on $name', ({ commands, start }) => {
  it.skipIf(!installed(...commands))(
    "a program stays running only while it's waiting for something",
    async () => {
      const server = await start();
      try {
        const ends = run(server.url, `locks.view('settings/'); ${HANDOVER}`);
        const waits = WAITS.map(([, wait]) => run(server.url, EXIT_LATER + wait));
        expect(await Promise.all([ends, ...waits])).toEqual([0, 7, 7, 7]);
      } finally {
        await server.stop();
      }
    },
  );

  it.skipIf(!installed(...commands))(
    'a schedule keeps a program running until it stops',
    async () => {
      const server = await start();
      try {
        const exitsInRun = `locks.schedule('a', { every: '1s' }, () => process.exit(7));`;
        const stops = `await locks.schedule('b', { every: '1h' }, () => {}).stop();`;
        expect(await Promise.all([run(server.url, exitsInRun), run(server.url, stops)])).toEqual([
          7, 0,
        ]);
      } finally {
        await server.stop();
      }
    },
  );
});
