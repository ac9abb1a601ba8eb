/** Tests unresponsive owners by pausing and resuming real processes with signals. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { put, SESSION, versions } from '#support/directory.ts';
import { isStopped, stopProcess } from '#support/servers/daemon.ts';
import { bundled } from '../../../../../scripts/bundled.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect, type LockClient } from '../../client/client.ts';
import type { Grant } from '../../client/grant.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Backend } from '../contract.ts';
import { DirectoryBackend } from './backend.ts';
import { Guest } from './guest.ts';
import { verifyStore } from './maintenance.ts';
import type { DirectoryOptions } from './options.ts';

/** The longest allowed time from stopping the owner to the next successful write, on a busy machine. */
const TAKEOVER_MS_MAX = 10_000;
const TEST_MS_MAX = 90_000;

let directory: string;
const opened: Backend[] = [];
const clients: LockClient[] = [];
const children: Peer[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-standstill-'));
});

afterEach(async () => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
  for (const client of clients.splice(0)) await client.close();
  for (const backend of opened.splice(0).reverse()) await backend.close();
  rmSync(directory, { recursive: true, force: true });
});

async function member(options: DirectoryOptions = {}): Promise<DirectoryBackend> {
  const backend = await DirectoryBackend.open(directory, options);
  opened.push(backend);
  return backend;
}

/** Returns the elapsed milliseconds. */
async function timedPut(backend: Backend, key: string): Promise<number> {
  const beganMs = performance.now();
  await put(backend, key);
  return performance.now() - beganMs;
}

/** A program in a separate process that responds to each input line with one output line. */
class Peer {
  readonly #child: ChildProcess;
  readonly #lines: AsyncIterator<string>;

  constructor(program: string) {
    this.#child = spawn(process.execPath, ['--input-type=module', '--eval', program], {
      stdio: ['pipe', 'pipe', 'inherit'],
      cwd: join(import.meta.dirname, '../../../../..'),
    });
    this.#lines = createInterface({ input: this.#child.stdout! })[Symbol.asyncIterator]();
    children.push(this);
  }

  get pid(): number {
    return this.#child.pid!;
  }

  async answer(): Promise<string> {
    const { value } = await this.#lines.next();
    return String(value);
  }

  ask(question: string): Promise<string> {
    this.#child.stdin!.write(`${question}\n`);
    return this.answer();
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** Resolves once the process has been stopped. */
  stop(): Promise<void> {
    return stopProcess(this.pid);
  }

  get isStopped(): boolean {
    return isStopped(this.pid);
  }

  async ended(): Promise<void> {
    if (this.#child.exitCode === null && this.#child.signalCode === null) {
      await once(this.#child, 'exit');
    }
  }
}

/** A client on the directory that holds a lock and writes when asked to. */
const CLIENT = `
import { createInterface } from 'node:readline';
const { connect } = await import(${JSON.stringify(bundled('packages/holdfast/src/client/client.ts'))});
const client = await connect('file:' + process.env.DIRECTORY, { ttl: 60_000 });
const grant = await client.acquire('thing');
const put = async (name) => {
  try {
    const { id: session } = await client.backend.open(${JSON.stringify(SESSION)});
    const write = { type: 'write', expect: [], holds: [], changes: [{ key: name, value: '' }] };
    const [{ version }] = await client.backend.apply({ session, number: 1, operations: [write] });
    return 'acknowledged ' + version;
  } catch (error) {
    return error.outcome + ' ' + error.code;
  }
};
let flooding = true;
const flood = async (line) => {
  const outcomes = [];
  for (let at = 0; flooding; at++) {
    const name = 'flood-' + line + '-' + at;
    outcomes.push([name, await put(name)]);
  }
  return outcomes;
};
let floods = [];
const commands = {
  role: () => client.backend.status().then(() => client.backend.role),
  put,
  block: (ms) => {
    console.log('blocked');
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(ms));
    return 'continued';
  },
  held: async () => {
    try {
      grant.ensureHeld();
      const { holder } = await client.inspect('thing');
      return holder?.token === grant.token ? 'held ' + grant.token : 'gone';
    } catch (error) {
      return 'lost ' + error.code;
    }
  },
  flood: () => {
    floods = Array.from({ length: 20 }, (_, line) => flood(line));
    return 'flooding';
  },
  outcomes: async () => {
    flooding = false;
    return JSON.stringify((await Promise.all(floods)).flat());
  },
};
console.log('there');
for await (const line of createInterface({ input: process.stdin })) {
  const [command, argument] = line.split(' ');
  console.log(await commands[command](argument));
}
`;

const NEWCOMER = `
const { connect } = await import(${JSON.stringify(bundled('packages/holdfast/src/client/client.ts'))});
const client = await connect('file:' + process.env.DIRECTORY);
console.log(client.backend.role);
`;

async function peer(program: string): Promise<Peer> {
  process.env.DIRECTORY = directory;
  const child = new Peer(program);
  expect(await child.answer()).toBe('there');
  return child;
}

async function becomes(child: Peer, role: string): Promise<void> {
  const untilMs = performance.now() + TAKEOVER_MS_MAX;
  while ((await child.ask('role')) !== role) {
    if (performance.now() > untilMs) throw new Error(`it did not become ${role}`);
    await pause(50);
  }
}

describe("a store's owner that was stopped", () => {
  test(
    'is replaced, resumes as a guest, and still holds its lock',
    async () => {
      const owner = await peer(CLIENT);
      const guest = await member();
      expect(guest.role).toBe('guest');
      const held = await owner.ask('held');
      await owner.stop();
      expect(await timedPut(guest, 'while-it-stands')).toBeLessThan(TAKEOVER_MS_MAX);
      expect(owner.isStopped).toBe(true);
      expect(guest.role).toBe('owner');

      owner.kill('SIGCONT');
      await becomes(owner, 'guest');
      expect(await owner.ask('held')).toBe(held);
      expect(await owner.ask('put afterward')).toMatch(/^acknowledged /);
      const there = await versions(guest);
      expect(there.has('afterward') && there.has('while-it-stands')).toBe(true);
    },
    TEST_MS_MAX,
  );

  test(
    "doesn't lose acknowledged writes, no matter what it was doing when it was stopped",
    async () => {
      const owner = await peer(CLIENT);
      const guest = await member();
      await owner.ask('flood');
      await timedPut(guest, 'before');
      await owner.stop();
      await timedPut(guest, 'taken');
      owner.kill('SIGCONT');
      await becomes(owner, 'guest');
      const outcomes = JSON.parse(await owner.ask('outcomes')) as [string, string][];
      const there = await versions(guest);
      for (const [name, outcome] of outcomes) {
        const [what, version] = outcome.split(' ');
        if (what === 'acknowledged')
          expect([name, there.get(name)]).toEqual([name, Number(version)]);
        else if (what === 'rejected') expect([name, there.get(name)]).toEqual([name, undefined]);
      }
      expect(outcomes.some(([, outcome]) => outcome.startsWith('acknowledged'))).toBe(true);
    },
    TEST_MS_MAX,
  );

  test(
    'can be replaced by a process that was never its guest',
    async () => {
      const owner = await peer(CLIENT);
      expect(await owner.ask('put before')).toMatch(/^acknowledged /);
      await owner.stop();
      const beganMs = performance.now();
      const newcomer = await member();
      expect(performance.now() - beganMs).toBeLessThan(TAKEOVER_MS_MAX);
      expect(newcomer.role).toBe('owner');
      expect((await versions(newcomer)).has('before')).toBe(true);
      owner.kill('SIGCONT');
      await becomes(owner, 'guest');
      expect(await owner.ask('held')).toMatch(/^held /);
    },
    TEST_MS_MAX,
  );

  test(
    'is not replaced by a process that verifies the store',
    async () => {
      const owner = await peer(CLIENT);
      await owner.stop();
      await expect(verifyStore(directory)).rejects.toMatchObject({ code: 'store-in-use' });
    },
    TEST_MS_MAX,
  );
});

describe("a store's owner with a blocked event loop", () => {
  const connected = async (ownerTimeout: number): Promise<{ client: LockClient; grant: Grant }> => {
    const client = await connect(`file:${directory}`, { ttl: 60_000, backend: { ownerTimeout } });
    clients.push(client);
    return { client, grant: await client.acquire('other') };
  };

  test(
    'is replaced by its guest, which keeps its lock',
    async () => {
      const owner = await peer(CLIENT);
      const { client, grant } = await connected(1_000);
      expect(await owner.ask(`block ${TEST_MS_MAX}`)).toBe('blocked');
      await timedPut(client.backend, 'taken');
      expect(grant.held).toBe(true);
      expect((await client.inspect('other')).holder?.token).toBe(grant.token);
    },
    TEST_MS_MAX,
  );

  test.each([{ ttl: 5_000 }, { ttl: 5_000, lockDelay: 60_000 }])(
    'is replaced before a guest loses its lock, even with a long `ownerTimeout`: %o',
    async ({ ttl, ...options }) => {
      const owner = await peer(CLIENT);
      const guest = await member({ ownerTimeout: TEST_MS_MAX });
      await using client = await connect(guest, { ttl });
      const grant = await client.acquire('other', options);
      expect(await owner.ask(`block ${TEST_MS_MAX}`)).toBe('blocked');
      await pause(ttl);
      expect([grant.held, guest.role]).toEqual([true, 'owner']);
    },
    TEST_MS_MAX,
  );

  test(
    "doesn't stop a guest from acquiring an uncontended lock on the first attempt",
    async () => {
      const owner = await peer(CLIENT);
      await using client = await connect(directory);
      expect(await owner.ask(`block ${TEST_MS_MAX}`)).toBe('blocked');
      expect(await client.tryAcquire('free')).toBeDefined();
    },
    TEST_MS_MAX,
  );

  test(
    'can be replaced by a new process, which then exits normally',
    async () => {
      const owner = await peer(CLIENT);
      expect(await owner.ask(`block ${TEST_MS_MAX}`)).toBe('blocked');
      const newcomer = new Peer(NEWCOMER);
      expect(await newcomer.answer()).toBe('owner');
      await newcomer.ended();
    },
    TEST_MS_MAX,
  );

  test(
    'is replaced by a connecting process, even if that process has passed its connection deadline',
    async () => {
      const owner = await peer(CLIENT);
      expect(await owner.ask(`block ${TEST_MS_MAX}`)).toBe('blocked');
      // The deadline is based on the first clock reading, so this puts it in the past.
      using _ = vi.spyOn(systemClock, 'now').mockReturnValueOnce(Number.NEGATIVE_INFINITY);
      // The first attempt fails for an unrelated reason, so only the last attempt finds the owner
      // unresponsive.
      using _connect = vi
        .spyOn(Guest, 'connect')
        .mockRejectedValueOnce(new HoldfastError('unavailable', 'the owner is busy'));
      expect((await member({ ownerTimeout: 500 })).role).toBe('owner');
    },
    TEST_MS_MAX,
  );

  test(
    "is replaced as soon as it's killed, even if the waiting process has passed its connection deadline",
    async () => {
      const owner = await peer(CLIENT);
      expect(await owner.ask(`block ${TEST_MS_MAX}`)).toBe('blocked');
      using _ = vi.spyOn(systemClock, 'now').mockReturnValueOnce(Number.NEGATIVE_INFINITY);
      using connecting = vi.spyOn(Guest, 'connect');
      const joining = member({ ownerTimeout: TEST_MS_MAX });
      await expect.poll(() => connecting).toHaveBeenCalled();
      owner.kill('SIGKILL');
      expect((await joining).role).toBe('owner');
    },
    TEST_MS_MAX,
  );

  test(
    "isn't replaced before `ownerTimeout` unless a session is about to expire",
    async () => {
      const owner = await peer(CLIENT);
      const { client } = await connected(TEST_MS_MAX);
      expect(await owner.ask('block 3000')).toBe('blocked');
      await put(client.backend, 'meanwhile');
      expect(await owner.answer()).toBe('continued');
      expect(await owner.ask('role')).toBe('owner');
    },
    TEST_MS_MAX,
  );
});

test("rejects an `ownerTimeout` that is too short or isn't a finite number", async () => {
  for (const ownerTimeout of [0, -1, 99, Number.NaN, Number.POSITIVE_INFINITY]) {
    await expect(DirectoryBackend.open(directory, { ownerTimeout })).rejects.toMatchObject({
      code: 'invalid-argument',
    });
  }
});
