/** Runs `holdfast run` and related commands as child processes. */

import { type ChildProcessByStdio, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { hostname, tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { describe, expect, type TestContext, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../client/client.ts';
import { HoldfastError } from '../../model/errors.ts';
import { EXIT, exitCodeOf } from '../exit-codes.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

type Child = ChildProcessByStdio<null, Readable, Readable>;

interface Ran {
  readonly code: number | null;
  readonly out: string;
  readonly said: string;
}

/**
 * Gives each test its own directory and processes. The tests mostly wait, so this lets them run
 * concurrently.
 */
function workplace({ onTestFinished }: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-run-'));
  const children: Child[] = [];
  onTestFinished(() => {
    for (const child of children) child.kill('SIGKILL');
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  });

  function start(...args: string[]): { readonly child: Child; readonly ran: Promise<Ran> } {
    const env = { ...process.env, HOLDFAST_URL: './locks' };
    const child = spawn(process.execPath, [MAIN, ...args], {
      cwd: directory,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    children.push(child);
    let [out, said] = ['', ''];
    child.stdout.on('data', (part) => (out += part));
    child.stderr.on('data', (part) => (said += part));
    const ran = new Promise<Ran>((resolve) =>
      child.once('close', (code) => resolve({ code, out, said })),
    );
    return { child, ran };
  }

  const holdfast = (...args: string[]): Promise<Ran> => start(...args).ran;
  const path = (name: string): string => join(directory, name);
  const untilExists = (name: string): Promise<void> =>
    eventually(() => existsSync(path(name)), name, 120_000);

  return { directory, children, start, holdfast, path, untilExists };
}

describe('holdfast run', () => {
  test.concurrent('passes the lock to the command in environment variables, and returns its exit code', async (context) => {
    const { holdfast } = workplace(context);
    const script =
      'echo "$HOLDFAST_LOCK $HOLDFAST_TOKEN $HOLDFAST_DEADLINE $HOLDFAST_GRANT"; exit 3';
    const { code, out } = await holdfast('run', 'a', '--', 'sh', '-c', script);
    expect(code).toBe(3);
    const [, deadline] = /^a \d+ (\d+) \{"lock":"a"/.exec(out) ?? [];
    expect(Number(deadline)).toBeGreaterThan(Date.now() / 1_000 - 60);
  });

  test.concurrent('uses a different exit code for each kind of failure', async (context) => {
    const { holdfast } = workplace(context);
    await holdfast('lock', 'take', 'taken', '--ttl', '5m');
    const scenarios: Readonly<Record<keyof typeof EXIT, readonly string[] | undefined>> = {
      free: ['lock', 'who', 'nothing'],
      usage: ['run', 'a'],
      unavailable: ['run', '--url', 'etcd://127.0.0.1:1', 'a', '--', 'true'],
      notAcquired: ['run', '--try', 'taken', '--', 'true'],
      denied: undefined,
      deadlock: [
        'run',
        'a',
        '--',
        process.execPath,
        MAIN,
        'run',
        '--wait-timeout',
        '10s',
        'a',
        '--',
        'true',
      ],
      lost: ['lock', 'release', 'taken', '--owner', 'someone-else'],
      timedOut: ['run', '--wait-timeout', '10s', 'taken', '--', 'true'],
      cannotStart: ['run', 'a', '--', '/'],
      notFound: ['run', 'b', '--', './missing'],
    };
    const codes: [string, number | null][] = [];
    for (const [name, args] of Object.entries(scenarios)) {
      if (args) codes.push([name, (await holdfast(...args)).code]);
    }
    codes.push(['denied', exitCodeOf(new HoldfastError('permission-denied', ''))]);
    expect(Object.fromEntries(codes)).toEqual(EXIT);
    expect((await holdfast('run', 'c', '--', 'sh', '-c', 'kill -9 $$')).code).toBe(128 + 9);
  });

  test
    .runIf(process.platform === 'linux')
    .concurrent(
      "doesn't switch a pipe that it shares with the command to non-blocking mode",
      async (context) => {
        const { directory } = workplace(context);
        const run = `"${process.execPath}" "${MAIN}" run a --`;
        const holder = `${run} sh -c 'touch held; until [ -e waits ]; do sleep 0.1; done; grep flags /proc/self/fdinfo/2'`;
        const lockRequests = `"${process.execPath}" "${MAIN}" lock who a --json 2>/dev/null | grep -o '"token"' | wc -l`;
        const waiter = `until [ -e held ]; do sleep 0.1; done; ${run} true & until [ $(${lockRequests}) -ge 2 ]; do :; done; touch waits; wait`;
        const env = { ...process.env, HOLDFAST_URL: './locks' };
        const script = `(${holder} & ${waiter}) 2>&1 | cat`;
        const { stdout } = await promisify(execFile)('sh', ['-c', script], { cwd: directory, env });
        expect(Number.parseInt(/flags:\s*(\d+)/.exec(stdout)![1]!, 8) & constants.O_NONBLOCK).toBe(
          0,
        );
      },
    );

  test.concurrent("refuses to wait for a lock that's held by a `holdfast run` two levels up", async (context) => {
    const { holdfast } = workplace(context);
    const run = [process.execPath, MAIN, 'run', '--wait-timeout', '10s'];
    // The URL is relative, and the inner commands run in another folder.
    const elsewhere = ['sh', '-c', 'mkdir sub && cd sub && exec "$@"', 'sh'];
    const inner = [...elsewhere, ...run, 'b', '--', ...run, 'a', '--', 'true'];
    const { code } = await holdfast('run', '--url', './others', 'a', '--', ...inner);
    expect(code).toBe(EXIT.deadlock);
  });

  test.concurrent('forwards a signal to a command that has its own process group', async (context) => {
    const { start, untilExists } = workplace(context);
    const { child, ran } = start(
      'run',
      'a',
      '--',
      'timeout',
      '1h',
      'sh',
      '-c',
      'touch up; sleep 20',
    );
    await untilExists('up');
    child.kill('SIGTERM');
    expect((await ran).code).toBe(128 + 15);
  });

  test.concurrent("kills a nested run's command when the outer run loses its lock", async (context) => {
    const { start, holdfast, untilExists } = workplace(context);
    const inner = [process.execPath, MAIN, 'run', 'b', '--ttl', '5m', '--', 'timeout', '1h'];
    const job = ['sh', '-c', 'trap "" TERM; echo $$ > new; mv new pid; exec sleep 600'];
    const { ran } = start('run', 'a', '--ttl', '10s', '--', ...inner, ...job);
    await untilExists('pid');
    await holdfast('lock', 'break', 'a', '--reason', 'a test');
    // The output pipe stays open while the innermost command is alive, so this also proves that it
    // was killed.
    expect((await ran).code).toBe(EXIT.lost);
  });

  test.concurrent('says why a command cannot be started', async (context) => {
    const { holdfast, path } = workplace(context);
    writeFileSync(path('plain'), 'true');
    writeFileSync(path('windows'), '#!/bin/sh\r\ntrue\r\n', { mode: 0o700 });
    const reasons = {
      nosuch: 'nosuch was not found.\n',
      'echo hi': 'echo hi was not found. Pass the program and its arguments separately',
      './plain': './plain is not executable',
      './windows': './windows has a #! line whose interpreter was not found',
    };
    for (const [program, reason] of Object.entries(reasons)) {
      expect((await holdfast('run', 'a', '--', program)).said).toContain(`holdfast: ${reason}`);
    }
  });

  test.concurrent('runs one command at a time, and tells other callers who holds the lock', async (context) => {
    const { start, holdfast, path, untilExists } = workplace(context);
    const script = 'touch begun; while [ ! -e go ]; do sleep 0.05; done';
    const first = start('run', 'a', '--', 'sh', '-c', script);
    await untilExists('begun');
    const second = await holdfast('run', '--try', 'a', '--', 'touch', 'second');
    expect(second).toMatchObject({ code: 75, said: expect.stringContaining('held by') });
    const who = await holdfast('lock', 'who', 'a', '--json');
    expect(JSON.parse(who.out)).toMatchObject([{ name: 'a', holders: [{}], waiters: [] }]);
    expect((await holdfast('ls')).out).toMatch(/^a +lock +\d+/m);
    const shared = await holdfast('run', '--try', '--shared', 'a', '--', 'touch', 'second');
    expect(shared).toMatchObject({ code: 75, said: expect.stringContaining('held by') });
    await holdfast('run', 'b', '--', 'touch', 'go');
    expect((await first.ran).code).toBe(0);
    expect(existsSync(path('second'))).toBe(false);
  });

  test.concurrent('renews the lock while the command runs', async (context) => {
    const { holdfast } = workplace(context);
    const ran = await holdfast('run', '--ttl', '10s', 'a', '--', 'sh', '-c', 'sleep 14; echo done');
    expect(ran).toMatchObject({ code: 0, out: 'done\n' });
  });

  test.concurrent('forwards signals to the command', async (context) => {
    const { start, untilExists } = workplace(context);
    const script = `trap 'touch again' HUP; trap 'sleep 0.2; echo ended; exit 5' TERM
      touch begun; while :; do sleep 0.05; done`;
    const { child, ran } = start('run', 'a', '--', 'sh', '-c', script);
    await untilExists('begun');
    child.kill('SIGHUP');
    await untilExists('again');
    child.kill('SIGTERM');
    expect(await ran).toMatchObject({ code: 5, out: 'ended\n' });
  });

  test.concurrent('gives a program that a wrapper script started time to clean up after SIGTERM', async (context) => {
    const { start, path, untilExists } = workplace(context);
    const program = `trap 'sleep 0.5; touch cleaned; exit' TERM; touch begun; while :; do sleep 0.05; done`;
    const script = `trap 'touch again' HUP; sh -c "$0" & while :; do sleep 0.05; done`;
    const { child, ran } = start('run', 'a', '--', 'sh', '-c', script, program);
    await untilExists('begun');
    child.kill('SIGHUP');
    await untilExists('again');
    child.kill('SIGTERM');
    await ran;
    expect(existsSync(path('cleaned'))).toBe(true);
  });

  test.concurrent('a program started by a wrapper script can clean up when every process gets SIGTERM, as under systemd', async (context) => {
    const { start, path, untilExists } = workplace(context);
    const program = `trap 'sleep 0.5; touch cleaned; exit' TERM; touch begun; while :; do sleep 0.05; done`;
    const script = 'echo $PPID > group; sh -c "$0"; true';
    const { ran } = start('run', 'a', '--', 'sh', '-c', script, program);
    await untilExists('begun');
    process.kill(-Number(readFileSync(path('group'), 'utf8')), 'SIGTERM');
    await ran;
    expect(existsSync(path('cleaned'))).toBe(true);
  });

  test.concurrent('the command gets SIGTERM only once when `holdfast` gets it too', async (context) => {
    const { start, path, untilExists } = workplace(context);
    const script = `trap 'echo TERM' TERM; echo $PPID > group; touch begun; until [ -e end ]; do sleep 0.01; done`;
    const { child, ran } = start('run', 'a', '--', 'sh', '-c', script);
    await untilExists('begun');
    // Pause the supervisor, so that it sees both signals together no matter how busy the machine
    // is.
    const supervisor = Number(readFileSync(path('group'), 'utf8'));
    process.kill(supervisor, 'SIGSTOP');
    child.kill('SIGTERM');
    process.kill(-supervisor, 'SIGTERM');
    await once(child.stdout, 'data');
    await pause(500);
    process.kill(supervisor, 'SIGCONT');
    await pause(500);
    writeFileSync(path('end'), '');
    expect((await ran).out).toBe('TERM\n');
  });

  test.concurrent('stops waiting for the lock when it gets a signal', async (context) => {
    const { start, holdfast, untilExists } = workplace(context);
    const first = start('run', 'a', '--', 'sh', '-c', 'touch begun; sleep 600');
    await untilExists('begun');
    const { child, ran } = start('run', 'a', '--', 'touch', 'second');
    const isWaiting = async (): Promise<boolean> =>
      /waits/.test((await holdfast('lock', 'who', 'a')).out);
    await eventually(isWaiting, 'the wait', 120_000);
    child.kill('SIGINT');
    await ran;
    expect(child.signalCode).toBe('SIGINT');
    first.child.kill('SIGTERM');
    expect((await first.ran).code).toBe(143);
  });

  test.concurrent('stops trying to connect when it gets a signal', async (context) => {
    const { start } = workplace(context);
    const { child, ran } = start(
      'run',
      '--url',
      'etcd://127.0.0.1:1',
      '--wait-timeout',
      '1h',
      'a',
      '--',
      'true',
    );
    await once(child.stderr, 'data');
    child.kill('SIGTERM');
    expect((await ran).code).toBe(143);
  });

  test.concurrent('kills background processes that the command leaves behind', async (context) => {
    const { holdfast, path } = workplace(context);
    const script = 'sleep 600 & echo $! > pid';
    expect((await holdfast('run', 'a', '--', 'sh', '-c', script)).code).toBe(0);
    const pid = Number(readFileSync(path('pid'), 'utf8'));
    await eventually(() => !isRunning(pid), 'its end');
  });

  test.concurrent.for(['SIGSTOP', 'SIGKILL'] as const)(
    'kills the command before another process gets the lock, even after %s',
    async (signal, context) => {
      const { start, holdfast, untilExists } = workplace(context);
      const script = "trap '' TERM; echo $$ > new; mv new pid; while :; do sleep 0.1; done";
      const first = start('run', '--ttl', '20s', 'a', '--', 'sh', '-c', script);
      await untilExists('pid');
      first.child.kill(signal);
      const next = 'grep "^State:.[^ZX]" /proc/$(cat pid)/status || echo dead';
      expect((await holdfast('run', 'a', '--', 'sh', '-c', next)).out).toBe('dead\n');
    },
  );

  test.concurrent('terminates the command when the lock is broken', async (context) => {
    const { start, holdfast, untilExists } = workplace(context);
    const { ran } = start('run', '--permits', '2', 'a', '--', 'sh', '-c', 'touch begun; sleep 600');
    await untilExists('begun');
    const other = await holdfast('lock', 'break', 'a', '--token', '1', '--reason', 'a test');
    expect(other.code).toBe(EXIT.free);
    expect((await holdfast('lock', 'break', 'a', '--reason', 'a test')).code).toBe(0);
    expect(await ran).toMatchObject({ code: EXIT.lost });
  });
});

test.concurrent('holdfast lead restarts the command after losing leadership', async (context) => {
  const { start, holdfast, untilExists } = workplace(context);
  const script = 'echo x >> terms; [ $(wc -l < terms) -ge 2 ] && exit 4; sleep 600';
  const { ran } = start('lead', 'e', '--value', 'here', '--', 'sh', '-c', script);
  await untilExists('terms');
  const who = await holdfast('lock', 'who', 'e', '--json');
  expect(JSON.parse(who.out)).toMatchObject([{ kind: 'election', holders: [{ value: 'here' }] }]);
  expect((await holdfast('lock', 'who', 'e')).out).toMatch(/ VALUE\n.* here\n$/);
  expect((await holdfast('lock', 'break', 'e', '--reason', 'a test')).code).toBe(0);
  expect((await ran).code).toBe(4);
});

test.concurrent("holdfast lead exits if its command can't start", async (context) => {
  const { holdfast } = workplace(context);
  expect((await holdfast('lead', 'e', '--', './missing')).code).toBe(127);
});

test.concurrent("holdfast lead exits if it can't assign its address", async (context) => {
  const { holdfast } = workplace(context);
  const { code, said } = await holdfast('lead', 'e', '--address', '192.0.2.1/32 dev missing0');
  expect(code).not.toBe(0);
  expect(said).toMatch(/^holdfast: Couldn't add 192.0.2.1/m);
});

test.concurrent('holdfast lead exits on a signal while it waits to become the leader again', async (context) => {
  const { start, path, untilExists } = workplace(context);
  const { child, ran } = start('lead', 'e', '--', 'sh', '-c', 'touch begun; sleep 600');
  await untilExists('begun');
  await using locks = await connect(path('locks'));
  const next = locks.election('e').campaign();
  const isNext = async (): Promise<boolean> => (await locks.inspect('e')).waiters.length > 0;
  await eventually(isNext, 'the next candidate');
  await locks.forceRelease('e', { reason: 'a test' });
  await next;
  await eventually(isNext, 'the next campaign', 120_000);
  child.kill('SIGTERM');
  expect((await ran).code).toBe(143);
});

test.concurrent('the CLI and a program can share a lock by using the same owner name', async (context) => {
  const { holdfast, path } = workplace(context);
  const { out: grant } = await holdfast('lock', 'take', 'a', '--owner', 'build-81');
  const { token } = JSON.parse(grant);
  await using locks = await connect(path('locks'));
  const renewed = await locks.ownedLocks.renew('a', { owner: 'build-81', ttl: '1m' });
  expect(renewed).toEqual([JSON.parse(grant)]);
  const { out } = await holdfast(
    'lock',
    'renew',
    'a',
    '--owner',
    'build-81',
    '--ttl',
    '1h',
    '--json',
  );
  expect(JSON.parse(out)).toEqual({ lock: 'a', owner: 'build-81', token });
  expect((await locks.inspect('a')).holder?.ttlLeftMs).toBeGreaterThan(3_000_000);
  const ownerless = await holdfast('lock', 'release', 'a');
  expect(ownerless).toMatchObject({ code: EXIT.usage, said: expect.stringContaining('--owner') });
  expect((await holdfast('lock', 'release', 'a', '--owner', 'build-81')).code).toBe(0);
  expect(await locks.tryAcquire('a')).toBeDefined();
});

test.concurrent("an old grant can't renew or release the same user's next lock", async (context) => {
  const { holdfast } = workplace(context);
  const { out: old } = await holdfast('lock', 'take', 'a');
  expect((await holdfast('lock', 'release', old)).code).toBe(0);
  const { out: next } = await holdfast('lock', 'take', 'a');
  expect((await holdfast('lock', 'who', 'a')).out).toContain(`@${hostname()}`);
  expect((await holdfast('lock', 'renew', old, '--ttl', '1h')).code).toBe(EXIT.lost);
  expect((await holdfast('lock', 'release', old)).code).toBe(EXIT.lost);
  expect((await holdfast('lock', 'renew', next, '--ttl', '1h')).code).toBe(0);
});

test.concurrent('Ctrl-C kills a waiting `holdfast lock take` with SIGINT, so that the calling script stops too', async (context) => {
  const { path } = workplace(context);
  await using locks = await connect(path('locks'));
  await locks.acquire('a');
  const taking = spawn(process.execPath, [MAIN, 'lock', 'take', 'a', '--url', path('locks')]);
  const waiters = async (): Promise<number> => (await locks.inspect('a')).waiters.length;
  await expect.poll(waiters, { timeout: 20_000 }).toBe(1);
  taking.kill('SIGINT');
  expect(await once(taking, 'exit')).toEqual([null, 'SIGINT']);
  expect(await waiters()).toBe(0);
});

test.concurrent('a mistyped command or option gets a suggestion', async (context) => {
  const { holdfast } = workplace(context);
  expect((await holdfast('--url', 'x', 'ls')).said).toContain('holdfast COMMAND --url');
  expect((await holdfast('lock', 'relaese', 'x')).said).toContain('Did you mean release?');
  const { code, said } = await holdfast('run', '--shard', 'a', '--', 'true');
  expect(said).toContain('Did you mean --shared?');
  expect(code).toBe(EXIT.usage);
});

function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return false;
  }
}

test
  .skipIf(!installed('etcd'))
  .concurrent('`holdfast lead` starts its command again after an outage', async (context) => {
    const { start, untilExists } = workplace(context);
    await using server = await startEtcd();
    const options = ['--url', `etcd://127.0.0.1:${server.port}`, '--ttl', '6s'];
    const script =
      '[ -e ended ] && exit 7; trap "touch ended; exit" TERM; touch up; sleep 600 & wait';
    const { ran } = start('lead', 'e', ...options, '--', 'sh', '-c', script);
    await untilExists('up');
    server.signal('SIGSTOP');
    await untilExists('ended');
    server.signal('SIGCONT');
    expect((await ran).code).toBe(7);
  });

test
  .skipIf(!installed('etcd'))
  .concurrent(
    '`holdfast lead` keeps trying when a different store responds at its URL',
    async (context) => {
      const { start, untilExists } = workplace(context);
      await using first = await startEtcd();
      const options = ['--url', `etcd://127.0.0.1:${first.port}`, '--ttl', '6s'];
      const script = 'trap "touch ended; exit" TERM; touch up; sleep 600 & wait';
      const { child, ran } = start('lead', 'e', ...options, '--', 'sh', '-c', script);
      await untilExists('up');
      await first.kill();
      rmSync(join(first.directory, 'data'), { recursive: true });
      await using _second = await first.restart();
      await untilExists('ended');
      expect(await Promise.race([ran, pause(3_000)])).toBeUndefined();
      child.kill('SIGTERM');
      expect((await ran).code).toBe(143);
    },
  );

test.concurrent.for([
  ['lead', 'e'],
  ['cron', '0 3 * * *'],
])(
  "`holdfast %s` warns that its lock only covers this machine if there's no URL",
  async (args, context) => {
    const { directory, children } = workplace(context);
    const env = { ...process.env, HOLDFAST_URL: undefined, XDG_STATE_HOME: directory };
    const child = spawn(process.execPath, [MAIN, ...args, '--', 'true'], {
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    children.push(child);
    expect(
      await Promise.race([once(child.stderr, 'data'), once(child, 'close')]).then(String),
    ).toMatch(/several machines, set --url/);
  },
);

test.concurrent('`lead` and `cron` wait longer than `run` for an unreachable server', async (context) => {
  const { start, holdfast } = workplace(context);
  const url = ['--url', 'etcd://127.0.0.1:1'];
  const lead = start('lead', 'e', ...url, '--', 'true');
  const cron = start('cron', '* * * * *', ...url, '--', 'true');
  expect((await holdfast('run', 'a', ...url, '--', 'true')).code).toBe(69);
  expect(await Promise.race([lead.ran, cron.ran, pause(2_000)])).toBeUndefined();
  for (const { child } of [lead, cron]) child.kill('SIGTERM');
  expect([(await lead.ran).code, (await cron.ran).code]).toEqual([143, 0]);
});

test.concurrent('`holdfast run` says why it terminated the command', async (context) => {
  const { start, holdfast, untilExists } = workplace(context);
  const { ran } = start('run', 'a', '--', 'sh', '-c', 'touch begun; sleep 600');
  await untilExists('begun');
  await holdfast('lock', 'break', 'a', '--reason', 'it hangs');
  expect(await ran).toMatchObject({ code: EXIT.lost, said: expect.stringContaining('it hangs') });
});
