import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { GOOD_CONDITIONS } from '../../../../../test/suites/simulation/network.ts';
import { SimulatedWorld } from '../../../../../test/suites/simulation/world.ts';
import { sleep } from '../../base/clock.ts';
import type { Batch, Engine, Operation } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { EngineWrapper } from '../../testing/engine-wrapper.ts';
import { Client } from '../client.ts';
import type { TickEnd } from '../report/instrumentation.ts';
import { stateKey } from './records.ts';
import type { ScheduleOptions } from './scheduler.ts';
import type { ScheduleState } from './state.ts';
import type { Tick } from './tick.ts';

/** Every ten seconds. */
const CRON = '*/10 * * * * *';
const TTL_MS = 10_000;

let world: SimulatedWorld;
let a: Client;
let b: Client;
/** The seconds at which jobs began and ended, since the first tick. */
let log: string[];
let firstMs: number;

beforeEach(async () => {
  const conditions = GOOD_CONDITIONS;
  world = await SimulatedWorld.open({ seed: 1, ttlMs: TTL_MS, processes: 2, drift: 0, conditions });
  [a, b] = world.processes.map(({ client }) => client) as [Client, Client];
  log = [];
  firstMs = Math.floor(world.clock.wall() / 10_000) * 10_000 + 10_000;
});

afterEach(() => world.dispose());

/** Lets time pass until so many seconds after the first tick. */
async function until(second: number): Promise<void> {
  const untilMs = world.clock.now() + firstMs + second * 1_000 - world.clock.wall();
  await world.run(untilMs);
  world.clock.advanceTo(untilMs);
}

async function finish<T>(work: Promise<T>): Promise<T> {
  let isSettled = false;
  const settle = (): void => {
    isSettled = true;
  };
  work.then(settle, settle);
  await world.run(world.clock.now() + 60_000, () => isSettled);
  return await work;
}

function write(what: string): void {
  log.push(`${what} ${Math.floor((world.clock.wall() - firstMs) / 1_000)}`);
}

function puts({ operations }: Pick<Batch, 'operations'>, part: string): boolean {
  return operations.some(
    (one) =>
      one.type === 'write' &&
      one.changes.some(({ key, value }) => value !== null && key.includes(part)),
  );
}

/** The engine refuses these writes of the first process, until the result is called. */
function refusePuts(part: string, code: 'no-space' | 'permission-denied'): () => void {
  const { engine } = world.processes[0]!.client;
  const apply = engine.apply.bind(engine);
  const nothing: Operation = { type: 'write', expect: [], holds: [], changes: [] };
  engine.apply = async (batch) => {
    const operations = batch.operations.map((one) =>
      puts({ operations: [one] }, part) ? nothing : one,
    );
    const results = await apply({ ...batch, operations });
    return results.map((result, at) =>
      operations[at] === nothing ? { type: 'refused', code, message: code } : result,
    );
  };
  return () => {
    engine.apply = apply;
  };
}

function jobOf(seconds: number): (tick: Tick) => Promise<void> {
  return async ({ scheduledAt, signal }) => {
    const name = `${(scheduledAt.getTime() - firstMs) / 1_000}`;
    write(`${name} begins`);
    await sleep(world.clock, seconds * 1_000, signal).finally(() => write(`${name} ends`));
  };
}

test('a tick runs in one process, and in another one after this one is lost', async () => {
  const ran: string[] = [];
  a.schedule('s', CRON, () => ran.push('a'));
  await until(-1);
  b.schedule('s', CRON, () => ran.push('b'));
  await until(25);
  expect(ran).toEqual(['a', 'a', 'a']);
  world.processes[0]!.clock.pause();
  await until(55);
  expect(ran).toEqual(['a', 'a', 'a', 'b', 'b', 'b']);
  world.processes[0]!.clock.resume();
  await until(65);
  expect(ran).toEqual(['a', 'a', 'a', 'b', 'b', 'b', 'b']);
});

test('stop leaves retries to another process, and starts only the ticks that this one has asked for', async () => {
  const schedule = a.schedule(
    's',
    CRON,
    ({ scheduledAt }) => {
      write(Number(scheduledAt) % 10_000 === 0 ? 'tick' : 'run');
      throw new Error('no paper');
    },
    { retries: 1, backOff: '1h' },
  );
  await until(-5);
  schedule.run().catch(() => {});
  await until(-2);
  schedule.run().catch(() => {});
  const stopping = schedule.stop().then(() => write('stopped'));
  await until(25);
  await stopping;
  expect(log.map((line) => line.split(' ')[0])).toEqual(['run', 'run', 'stopped']);
});

test('stop does not wait for a requested tick that a pause holds back', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', jobOf(3));
  void Promise.allSettled([schedule.run(), schedule.run()]);
  await until(-8);
  await finish(b.schedules.pause('s'));
  void schedule.stop().then(() => log.push('stopped'));
  await until(15);
  expect(log.slice(2)).toEqual(['stopped']);
});

test('stop ends with its time limit, and the job goes on', async () => {
  const schedule = a.schedule('s', CRON, jobOf(15));
  await until(1);
  await expect(finish(schedule.stop({ wait: '2s' }))).rejects.toMatchObject({
    code: 'deadline-exceeded',
  });
  write('gave up');
  await until(25);
  expect(log).toEqual(['0 begins 0', 'gave up 3', '0 ends 15']);
});

test('run fails when the engine has lost its tick', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', jobOf(0));
  await finish(a.schedules.list());
  await finish(schedule.stop());
  const key = stateKey('', 's');
  const { value } = (await finish(a.cell(key).get()))!;
  const { clock } = world.processes[1]!;
  const { engine } = world.processes[1]!.client;
  const running = new Client(engine, { clock, ttl: TTL_MS }).schedules
    .run('s')
    .catch((error) => error);
  await until(-5);
  await finish(a.cell(key).update(() => value));
  expect(await finish(running)).toMatchObject({ code: 'job-failed', outcome: 'unknown' });
});

test('run fails when the engine has lost its tick before the call reads it', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', jobOf(0));
  await finish(a.schedules.list());
  await finish(schedule.stop());
  const key = stateKey('', 's');
  const { value } = (await finish(a.cell(key).get()))!;
  class Forgetful extends EngineWrapper {
    override async apply(...given: Parameters<Engine['apply']>): ReturnType<Engine['apply']> {
      const result = await super.apply(...given);
      await a.cell(key).update(() => value);
      return result;
    }
  }
  const { clock } = world.processes[1]!;
  const { engine } = world.processes[1]!.client;
  const client = new Client(new Forgetful(engine), { clock, ttl: TTL_MS });
  const running = client.schedules.run('s', { wait: '1m' }).catch((error) => error);
  expect(await finish(running)).toMatchObject({ code: 'job-failed' });
});

test('run adds a new tick, also if one has ended at the present moment', async () => {
  let runs = 0;
  const schedule = a.schedule('s', '0 0 1 1 *', () => ++runs);
  const first = await finish(schedule.run());
  vi.spyOn(world.processes[1]!.clock, 'wall').mockReturnValue(first.atMs);
  expect(await finish(b.schedules.run('s'))).toMatchObject({ result: '2' });
});

test('a job can stop its own schedule', async () => {
  const schedule = a.schedule('s', CRON, () => {
    write('begins');
    void schedule.stop();
    write('ends');
  });
  await until(25);
  expect(log).toEqual(['begins 0', 'ends 0']);
  expect(await finish(b.schedules.list())).toMatchObject([{ state: 'waiting', open: [] }]);
});

test('a job that ended at the beginning of a long outage is recorded afterwards', async () => {
  const { network } = world.processes[0]!;
  a.schedule(
    's',
    '*/10 * * * *',
    () => {
      network.partitioned = log.push('ran') === 1;
    },
    { missed: 'skip' },
  );
  await world.run(world.clock.now() + 700_000, () => log.length > 0);
  await world.run(world.clock.now() + 4 * TTL_MS);
  network.partitioned = false;
  await world.run(world.clock.now() + 4 * TTL_MS);
  expect(log).toEqual(['ran']);
  expect(await finish(b.schedules.history('s'))).toMatchObject([{ state: 'done', attempts: 1 }]);
});

test('a tick whose record arrived just before a long outage is not reported as refused', async () => {
  const { network } = world.processes[0]!;
  const apply = world.engine.apply.bind(world.engine);
  vi.spyOn(world.engine, 'apply').mockImplementation(async (request, call) => {
    const result = await apply(request, call);
    if (!puts(request, '/tick/') || log.push('recorded') > 1) return result;
    network.partitioned = true;
    throw new HoldfastError('unavailable', 'the answer is lost', { outcome: 'unknown' });
  });
  a.schedule('s', '*/10 * * * *', () => {}, { missed: 'skip' });
  await world.run(world.clock.now() + 700_000, () => log.length > 0);
  await world.run(world.clock.now() + 4 * TTL_MS);
  network.partitioned = false;
  await world.run(world.clock.now() + 4 * TTL_MS);
  const [report] = await finish(b.schedules.history('s'));
  expect(report).toMatchObject({ state: 'done', attempts: 1 });
  expect(report?.refused).toBeUndefined();
});

test('a client that closes while a tick is recorded does not go on trying', async () => {
  const { network, clock } = world.processes[0]!;
  const sleeps = vi.spyOn(clock, 'wakeAt');
  a.schedule('s', CRON, () => {
    network.partitioned = true;
  });
  await until(1);
  await finish(a.close());
  await until(20);
  sleeps.mockClear();
  await until(30);
  expect(sleeps).not.toHaveBeenCalled();
});

test('a schedule can be paused directly after it was made', async () => {
  a.schedule('s', CRON, jobOf(0));
  await finish(a.schedules.pause('s'));
  a.schedule('t', CRON, () => {});
  expect(await finish(a.schedules.list())).toMatchObject([{ state: 'paused' }, { name: 't' }]);
  await until(15);
  expect(log).toEqual([]);
});

test('a long result stays JSON, and a stopped schedule runs nothing', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', () => Array(500).fill('"'));
  expect(JSON.parse((await finish(schedule.run())).result!)).toMatch(/^\[.*…$/);
  await finish(schedule.stop());
  await expect(schedule.run()).rejects.toMatchObject({ code: 'closed' });
});

test('an observer gets the ticks that were missed', async () => {
  const results: string[] = [];
  const { clock } = world.processes[0]!;
  const { engine } = world.processes[0]!.client;
  const observer = { onTickEnd: ({ result }: TickEnd) => results.push(result) };
  const observed = new Client(engine, { clock, ttl: TTL_MS, observer });
  observed.schedule('s', CRON, () => {});
  await until(5);
  clock.pause();
  await until(95);
  clock.resume();
  await until(105);
  expect(results).toEqual(['done', 'missed', 'done', 'done']);
  observed.schedule('long', CRON, jobOf(30));
  await until(115);
  b.schedule('long', CRON, jobOf(30));
  clock.pause();
  await until(145);
  clock.resume();
  await until(155);
  expect(results).toContain('refused');
  await finish(observed.close());
});

test('an attempt that was lost is taken over with a higher token', async () => {
  const ticks: Tick[] = [];
  const job = async (tick: Tick): Promise<void> => {
    ticks.push(tick);
    await sleep(world.clock, 2_000);
  };
  a.schedule('s', CRON, job);
  b.schedule('s', CRON, job);
  await until(1);
  const [first] = ticks;
  const lost = world.processes.find(({ client }) => client.identity.holder === first!.grant.holder);
  lost!.clock.pause();
  await until(19);
  const [, second] = ticks;
  expect(second).toMatchObject({ id: first!.id, attempt: 2 });
  expect(second!.token).toBeGreaterThan(first!.token);
  lost!.clock.resume();
  await until(28);
  expect(first!.signal.aborted).toBe(true);
  const reports = await finish(a.schedules.history('s'));
  expect(reports.find(({ atMs }) => atMs === firstMs)).toMatchObject({
    state: 'done',
    attempts: 2,
    takenOver: 1,
    refused: 1,
    token: second!.token,
  });
});

test('a clock that was ahead is reported, and the schedule goes on after it was removed', async () => {
  const dayMs = 86_400_000;
  const ran: number[] = [];
  const lines: string[] = [];
  const log = (_level: string, message: string): unknown => lines.push(message);
  a.schedule('s', CRON, ({ scheduledAt }) => ran.push(scheduledAt.getTime()));
  await until(1);
  world.clock.setWall(world.clock.wall() + dayMs);
  await world.run(world.clock.now() + 10_000);
  expect(ran.at(-1)).toBeGreaterThan(firstMs + dayMs);
  world.clock.setWall(world.clock.wall() - dayMs);
  const { length } = ran;
  const client = new Client(world.engine, { clock: world.clock, log });
  client.schedule('s', CRON, ({ scheduledAt }) => ran.push(scheduledAt.getTime()));
  await world.run(world.clock.now() + 60_000);
  expect(ran).toHaveLength(length);
  expect(lines).toEqual([expect.stringMatching(/^schedule "s" does not run until .* was ahead/)]);
  await finish(b.schedules.remove('s'));
  await world.run(world.clock.now() + 60_000);
  expect(ran.length).toBeGreaterThan(length);
  await finish(client.close());
});

test('a schedule that was defined by a clock ahead is reported, and runs after it was removed', async () => {
  const dayMs = 86_400_000;
  const lines: string[] = [];
  const log = (_level: string, message: string): unknown => lines.push(message);
  world.clock.setWall(world.clock.wall() + dayMs);
  a.schedule('s', CRON, jobOf(0));
  await world.run(world.clock.now() + 1_000);
  await finish(a.close());
  world.clock.setWall(world.clock.wall() - dayMs);
  const client = new Client(world.engine, { clock: world.clock, log });
  let count = 0;
  client.schedule('s', CRON, () => count++);
  await world.run(world.clock.now() + 60_000);
  expect(count).toBe(0);
  expect(lines).toEqual([expect.stringMatching(/does not run until .*: holdfast cron rm s$/)]);
  await finish(b.schedules.remove('s'));
  await world.run(world.clock.now() + 60_000);
  expect(count).toBeGreaterThan(0);
  await finish(client.close());
});

test.each([
  ['behind', -365],
  ['ahead', 365],
])(
  'a machine whose clock is %s until after its start runs no tick of that time',
  async (_, days) => {
    const offsetMs = days * 86_400_000;
    const ran: number[] = [];
    const job = ({ scheduledAt }: Tick): unknown => ran.push(scheduledAt.getTime());
    world.clock.setWall(world.clock.wall() + offsetMs);
    a.schedule('monthly', '0 2 1 * *', job);
    a.schedule('often', '* * * * *', job);
    await world.run(world.clock.now() + 1_000);
    world.clock.setWall(world.clock.wall() - offsetMs);
    const nowMs = world.clock.wall();
    await world.run(world.clock.now() + 120_000);
    expect(ran.length).toBeGreaterThan(0);
    expect(ran.filter((atMs) => atMs < nowMs || atMs > world.clock.wall())).toEqual([]);
  },
);

test('a first tick that a step of the clock skips is reported', async () => {
  const lines: string[] = [];
  const log = (_level: string, message: string): unknown => lines.push(message);
  const client = new Client(world.engine, { clock: world.clock, log });
  const dueMs = Date.UTC(2030, 1, 1);
  world.clock.setWall(dueMs - 120_000);
  client.schedule('monthly', '0 0 1 * *', () => {});
  await world.run(world.clock.now() + 1_000);
  world.clock.setWall(dueMs + 180_000);
  await world.run(world.clock.now() + 120_000);
  expect(lines.join()).toContain('monthly/2030-02-01T00:00:00.000Z does not run');
});

test('a schedule that the clocks of its zone skip for a day is reported', async () => {
  const lines: string[] = [];
  const log = (_level: string, message: string): unknown => lines.push(message);
  const client = new Client(world.engine, { clock: world.clock, log });
  const timeZone = 'Europe/Berlin';
  client.schedule('skipped', '*/15 2 * * *', () => {}, { timeZone });
  client.schedule('fixed', '15 2 * * *', () => {}, { timeZone });
  expect(lines).toEqual([expect.stringMatching(/^schedule "skipped" does not run on 20\d\d-03-/)]);
  await finish(client.close());
});

describe('a tick that is due while the previous one runs', () => {
  const run = async (overlap: ScheduleOptions['overlap']): Promise<string[]> => {
    a.schedule('s', CRON, jobOf(12), { overlap });
    await until(25);
    return log;
  };

  test('is skipped', async () => {
    expect(await run('skip')).toEqual(['0 begins 0', '0 ends 12', '20 begins 20']);
  });

  test('runs after it', async () => {
    expect(await run('one-more')).toEqual([
      '0 begins 0',
      '0 ends 12',
      '10 begins 12',
      '10 ends 24',
      '20 begins 24',
    ]);
  });

  test('cancels it', async () => {
    expect(await run('cancel')).toEqual([
      '0 begins 0',
      '0 ends 10',
      '10 begins 10',
      '10 ends 20',
      '20 begins 20',
    ]);
  });

  test('runs beside it', async () => {
    expect(await run('allow')).toEqual([
      '0 begins 0',
      '10 begins 10',
      '0 ends 12',
      '20 begins 20',
      '10 ends 22',
    ]);
  });
});

test('a job is cancelled by the next tick also after stop, and another process goes on', async () => {
  const schedule = a.schedule('s', CRON, jobOf(1_000), { overlap: 'cancel' });
  await until(2);
  b.schedule('s', CRON, jobOf(1_000), { overlap: 'cancel' });
  void schedule.stop().then(() => write('stopped'));
  await until(15);
  expect(log).toEqual(['0 begins 0', '0 ends 10', 'stopped 10', '10 begins 11']);
});

test.each([false, true])(
  'the job of a stopped schedule gets its signal when the schedule is removed (made again: %s)',
  async (isMadeAgain) => {
    const schedule = a.schedule('s', CRON, jobOf(1_000));
    await until(2);
    void schedule.stop();
    if (isMadeAgain) a.schedule('s', CRON, jobOf(1));
    await until(70);
    await finish(b.schedules.remove('s'));
    await until(75);
    expect(log).toEqual(['0 begins 0', '0 ends 70']);
  },
);

test('a job that ignores its signal loses its lock ten seconds after its time limit', async () => {
  const tokens: number[] = [];
  const job = ({ token }: Tick): Promise<void> => {
    tokens.push(token);
    return new Promise(() => {});
  };
  a.schedule('s', CRON, job, { timeLimit: '3s', overlap: 'one-more' });
  await until(12);
  expect(tokens).toHaveLength(1);
  await until(14);
  expect(tokens).toHaveLength(2);
  const [report] = await finish(a.schedules.history('s'));
  expect(report).toMatchObject({ state: 'failed', why: /took longer than 3000 ms/ });
});

test('each failure of a job is an error in the log, whatever its code', async () => {
  const lines: string[] = [];
  const log = (level: string, message: string): unknown => lines.push(`${level}: ${message}`);
  const client = new Client(world.engine, { clock: world.clock, log });
  const late = { timeLimit: '1s', retries: 1, backOff: '1ms' };
  client.schedule('late', CRON, ({ signal }) => sleep(world.clock, 5_000, signal), late);
  client.schedule('grant', CRON, async () => {
    const grant = await b.lock('other').acquire();
    await grant.release();
    grant.ensureHeld();
  });
  client.schedule('service', CRON, () => {
    throw new HoldfastError('unavailable', 'test');
  });
  await until(4);
  expect(lines.sort()).toEqual([
    expect.stringMatching(/^error: schedule "grant": grant\/.* failed: .*grant was released/),
    expect.stringMatching(/^error: schedule "late": late\/.* failed: .*longer than 1000 ms/),
    expect.stringMatching(/^error: schedule "late": late\/.* failed: .*longer than 1000 ms/),
    expect.stringMatching(/^error: schedule "service": service\/.* failed: .*test/),
  ]);
  await finish(client.close());
});

test('a tick that fails because five processes were lost is an error in the log, too', async () => {
  const lines: string[] = [];
  const log = (level: string, message: string): unknown => lines.push(`${level}: ${message}`);
  const client = new Client(world.engine, { clock: world.clock, log });
  client.schedule('s', CRON, () => {});
  await until(-5);
  const lost = { atMs: firstMs - 6_000, attempts: 5, failures: 0 };
  const key = '.holdfast/schedule/s';
  const lose = b.transact(async (at) => {
    const state = JSON.parse((await at.get(key))!.value) as ScheduleState;
    at.put(key, JSON.stringify({ ...state, open: [lost] }));
  });
  await finish(lose);
  await until(-2);
  expect(lines).toEqual([expect.stringMatching(/^error: .* failed: 5 processes were lost/)]);
  await finish(client.close());
});

test('run resolves with the report when the tick has ended, also in another process', async () => {
  const yearly = '0 0 1 1 *';
  b.schedule('s', yearly, () => sleep(world.clock, 3_000).then(() => ({ bill: 7n })));
  await until(-5);
  const report = await finish(a.schedules.run('s'));
  expect(report).toMatchObject({ state: 'done', result: '{"bill":"7"}', by: b.identity.holder });
  const failing = a.schedule('failing', yearly, () => {
    throw new Error('no paper');
  });
  await expect(finish(failing.run())).rejects.toMatchObject({
    code: 'job-failed',
    message: expect.stringMatching(/^failing\/.*Z failed: Error: no paper$/),
  });
});

test('stop waits for a tick that this process has asked for, unless there is an outage', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', jobOf(3));
  void schedule.run();
  await finish(schedule.stop());
  expect(log).toHaveLength(2);
  const again = a.schedule('s', '0 0 1 1 *', jobOf(3));
  const unanswered = expect(again.run()).rejects.toMatchObject({ code: 'closed' });
  world.processes[0]!.network.partitioned = true;
  await finish(again.stop());
  expect(log).toHaveLength(2);
  await finish(a.close());
  await finish(unanswered);
});

test('a tick that no process starts is reported, and goes on after the time limit', async () => {
  const lines: string[] = [];
  const client = new Client(world.engine, {
    clock: world.clock,
    log: (_, message) => lines.push(message),
  });
  const schedule = a.schedule('s', '0 0 1 1 *', jobOf(0));
  await until(-5);
  await finish(schedule.stop());
  const running = client.schedules.run('s', { wait: '10s' });
  await expect(finish(running)).rejects.toMatchObject({
    code: 'deadline-exceeded',
    outcome: 'unknown',
  });
  expect(lines).toEqual([
    expect.stringMatching(/^s\/.*Z has not started, and waits for a process with this schedule$/),
  ]);
  b.schedule('s', '0 0 1 1 *', () => write('b'));
  await until(20);
  expect(log).toEqual([expect.stringMatching(/^b/)]);
  await finish(client.close());
});

test('run warns if a lock with the name of the schedule keeps its tick from starting', async () => {
  const lines: string[] = [];
  const log = (level: string, message: string): unknown => level === 'warn' && lines.push(message);
  const client = new Client(world.engine, { clock: world.clock, log });
  a.schedule('s', '0 0 1 1 *', () => {});
  await finish(a.schedules.list());
  await finish(b.lock('s').acquire());
  await finish(client.schedules.run('s', { wait: '6s' }).catch(() => {}));
  expect(lines).toEqual([expect.stringContaining('waits for the lock "s", held by')]);
  await finish(client.close());
});

test('stop waits for the tick that runs, and another process runs the next one', async () => {
  const schedule = a.schedule('s', CRON, jobOf(3));
  await until(1);
  const stopping = schedule.stop().then(() => write('stopped'));
  b.schedule('s', CRON, () => write('b'));
  await until(12);
  await stopping;
  expect(log).toEqual(['0 begins 0', '0 ends 3', 'stopped 3', 'b 11']);
});

test.each([
  ['runs', jobOf(3)],
  ['leaves its tick to others', ({ grant }: Tick) => sleep(world.clock, 3_000).then(grant.release)],
])('during an outage, stop ends with the session while a job %s', async (_, job) => {
  const schedule = a.schedule('s', CRON, job);
  await until(1);
  world.processes[0]!.network.partitioned = true;
  const stopping = schedule.stop().then(() => write('stopped'));
  await until(2 + TTL_MS / 1_000);
  expect(log.at(-1)).toMatch(/^stopped/);
  await stopping;
});

test('during an outage, stop also ends while a tick is being started', async () => {
  const schedule = a.schedule('s', CRON, jobOf(0));
  await until(-1);
  const { network } = world.processes[0]!;
  const { engine } = world.processes[0]!.client;
  const apply = engine.apply.bind(engine);
  engine.apply = (request, ...rest) => {
    if (puts(request, 'schedule/s/')) network.partitioned = true;
    return apply(request, ...rest);
  };
  await until(1);
  expect(network.partitioned).toBe(true);
  const stopping = schedule.stop().then(() => write('stopped'));
  await until(2 + TTL_MS / 1_000);
  expect(log).toEqual([expect.stringMatching(/^stopped/)]);
  await stopping;
});

test('a tick whose lock is broken while it is being started runs again', async () => {
  a.schedule('s', CRON, jobOf(0));
  await until(-1);

  const { engine } = world.processes[0]!.client;
  const apply = engine.apply.bind(engine);
  let isBroken = false;
  engine.apply = async (request, ...rest) => {
    const answer = await apply(request, ...rest);
    if (isBroken || !puts(request, 'schedule/s/')) return answer;
    isBroken = true;
    await b.lock('s').forceRelease({ reason: 'test' });
    await sleep(world.clock, 500);
    return answer;
  };
  await until(9);
  expect(isBroken).toBe(true);
  expect(log).toEqual([expect.stringMatching(/^0 begins/), expect.stringMatching(/^0 ends/)]);
});

test('a schedule that the engine refuses does not keep later ones from running', async () => {
  const allow = refusePuts('schedule/secret', 'permission-denied');
  a.schedule('secret', CRON, () => write('secret'));
  await until(-5);
  a.schedule('later', CRON, () => write('later'));
  await until(5);
  expect(log).toEqual(['later 0']);
  allow();
  await until(15);
  expect(log.slice(1).sort()).toEqual(['later 10', 'secret 10']);
});

test('a schedule that a process adds later takes over from a lost one', async () => {
  a.schedule('s', CRON, () => {});
  b.schedule('other', '0 0 1 1 *', () => {});
  await until(1);
  b.schedule('s', CRON, () => write('b'));
  await until(5);
  world.processes[0]!.clock.pause();
  await until(41);
  expect(log).toContain('b 40');
  world.processes[0]!.clock.resume();
});

test('a schedule that has stopped can be made again, with another expression', async () => {
  const first = a.schedule('s', CRON, jobOf(0));
  await until(1);
  await finish(first.stop());
  a.schedule('s', '*/30 * * * * *', () => write('again'));
  await until(15);
  expect(log).toEqual(['0 begins 0', '0 ends 0', 'again 10']);
});

test('pause, resume and run act on all processes', async () => {
  a.schedule('s', CRON, jobOf(0));
  await until(-1);
  await finish(b.schedules.pause('s'));
  await until(5);
  expect(log).toEqual([]);
  expect(await finish(b.schedules.list())).toMatchObject([{ name: 's', state: 'paused' }]);
  await finish(b.schedules.run('s'));
  await until(8);
  expect(log).toHaveLength(2);
  await finish(b.schedules.resume('s'));
  await until(11);
  expect(log.slice(2)).toEqual(['10 begins 10', '10 ends 10']);
  const states = (await finish(b.schedules.history('s'))).map(({ state, why }) => why ?? state);
  expect(states).toEqual(['done', 'done', 'paused']);
});

test('the list shows living processes, and a schedule that no process runs', async () => {
  a.schedule('s', CRON, () => {});
  await until(1);
  const holders = async (): Promise<unknown[]> =>
    (await finish(b.schedules.processes())).map(({ holder }) => holder);
  expect(await holders()).toEqual([a.identity.holder]);
  expect(await finish(b.schedules.list())).toMatchObject([{ state: 'waiting' }]);
  world.processes[0]!.clock.pause();
  await until(100);
  expect(await holders()).toEqual([]);
  expect(await finish(b.schedules.list())).toMatchObject([{ state: 'late' }]);
  world.processes[0]!.clock.resume();
});

test('a group of the application named "schedulers" is separate from the processes with schedules', async () => {
  a.schedule('s', CRON, () => {});
  await finish(b.group('schedulers').join());
  await until(1);
  expect(await finish(b.schedules.processes())).toMatchObject([{ holder: a.identity.holder }]);
  expect(await finish(a.group('schedulers').members())).toMatchObject([
    { holder: b.identity.holder },
  ]);
});

test('a process with an older expression follows the newer one', async () => {
  const older = a.schedule('s', CRON, jobOf(0));
  await until(1);
  b.schedule('s', '*/30 * * * * *', jobOf(0));
  await until(5);
  await finish(older.run());
  log = [];
  await until(65);
  const begins = log.filter((line) => line.includes('begins')).length;
  // 15:07:00 and 15:07:30 follow the first tick, 15:06:50.
  expect({ begins, firstMs: firstMs % 60_000 }).toEqual({ begins: 2, firstMs: 50_000 });
});

test('processes with different rules for overlaps do not run a tick at the same time', async () => {
  const leader = new Client(world.engine, { clock: world.clock });
  leader.schedule('s', CRON, () => {});
  await until(-8);
  a.schedule('s', CRON, jobOf(5), { overlap: 'allow' });
  b.schedule('s', CRON, jobOf(5));
  await until(-5);
  // Now both start the next tick, and at the same time.
  await finish(leader.close());
  await until(9);
  expect(log).toEqual(['0 begins 1', '0 ends 6']);
});

test('an older expression does not return while the process that started last lives', async () => {
  const { clock } = world.processes[0]!;
  const { engine } = world.processes[0]!.client;
  const first = new Client(engine, { clock, ttl: TTL_MS, holder: 'first' });
  for (const [client, cron] of [
    [a, '0 2 * * *'],
    [first, '0 5 * * *'],
    [b, '0 5 * * *'],
  ] as const) {
    client.schedule('s', cron, () => {});
    await finish(client.schedules.list());
  }
  await finish(first.close());
  await until(130);
  expect(await finish(b.schedules.list())).toMatchObject([{ cron: '0 5 * * *' }]);
});

test('the expression of a process that has ended gives way, also to one with the same `holder`', async () => {
  Object.assign(b.identity, { holder: a.identity.holder, pid: a.identity.pid + 1 });
  a.schedule('s', CRON, () => {});
  await until(1);
  b.schedule('s', '0 0 1 1 *', () => {});
  await until(95);
  const cron = async (): Promise<unknown> => (await finish(a.schedules.list()))[0]?.cron;
  expect(await cron()).toBe('0 0 1 1 *');
  await finish(b.close());
  await until(130);
  expect(await cron()).toBe(CRON);
});

test('a removed schedule is gone with its history, and comes back with a process that has it', async () => {
  const first = a.schedule('s', CRON, jobOf(5), { overlap: 'allow' });
  await until(1);
  const cancelled = expect(first.run()).rejects.toMatchObject({ code: 'job-failed' });
  void first.stop();
  await until(2);
  await finish(b.schedules.remove('s'));
  await finish(cancelled);
  expect(await finish(b.schedules.list())).toEqual([]);
  await expect(finish(b.schedules.pause('s'))).rejects.toThrow(/there is no schedule "s"/);
  const states = async (): Promise<string[]> =>
    (await finish(b.schedules.history('s'))).map(({ state }) => state);
  expect(await states()).toEqual([]);
  await until(8);
  expect(log).toContain('0 ends 2');
  expect(await states()).toEqual([]);
  b.schedule('s', CRON, jobOf(0));
  await until(21);
  expect(await states()).toEqual(['done', 'done']);
});

test('a tick of a schedule that is renamed meanwhile goes on, and the new one has ticks of its own', async () => {
  a.schedule('old', CRON, jobOf(12));
  await until(5);
  b.schedule('new', CRON, ({ id }) => write(id.split('/')[0]!));
  await until(15);
  expect(log).toEqual(['0 begins 0', 'new 10', '0 ends 12']);
});

test('a job that releases its grant leaves its tick to another process', async () => {
  const lines: string[] = [];
  const client = new Client(world.engine, {
    clock: world.clock,
    log: (_, message) => lines.push(message),
  });
  const first = client.schedule('s', CRON, async ({ grant }) => {
    void first.stop();
    await grant.release();
  });
  await until(1);
  b.schedule('s', CRON, jobOf(0));
  await until(5);
  expect(log[0]).toMatch(/^0 begins/);
  const [report] = await finish(b.schedules.history('s'));
  expect(report).toMatchObject({ atMs: firstMs, state: 'done', takenOver: 1 });
  expect(report).not.toHaveProperty('refused');
  expect(lines).toEqual([
    expect.stringMatching(/^schedule "s": its work has left s\/.*Z to the next/),
  ]);
  await finish(client.close());
});

test('a job that releases its grant, and goes on, leaves its tick to another process', async () => {
  a.schedule('s', CRON, ({ grant }) => grant.release());
  await until(-1);
  b.schedule('s', CRON, () => write('b'));
  await until(9);
  expect(log).toEqual([expect.stringMatching(/^b/)]);
  const [report] = await finish(b.schedules.history('s'));
  expect(report).toMatchObject({ atMs: firstMs, state: 'done', attempts: 2 });
});

test('a tick runs when there is room again, if the store was full at its start', async () => {
  a.schedule('s', CRON, jobOf(0));
  await until(-1);
  const makeRoom = refusePuts('schedule/s', 'no-space');
  await until(5);
  expect(log).toEqual([]);
  makeRoom();
  await until(9);
  expect(log).toEqual([expect.stringMatching(/^0 begins/), expect.stringMatching(/^0 ends/)]);
});

test('a failure counts once, also if the store was full for its record', async () => {
  let makeRoom = (): void => {};
  a.schedule(
    's',
    CRON,
    ({ attempt }) => {
      if (attempt > 1) return;
      makeRoom = refusePuts('schedule/s', 'no-space');
      throw new Error('once');
    },
    { retries: 1, backOff: '1s' },
  );
  await until(3);
  makeRoom();
  await until(9);
  const [report] = await finish(b.schedules.history('s'));
  expect(report).toMatchObject({ atMs: firstMs, state: 'done', attempts: 2 });
});

test('an hourly schedule goes on if a read of the history is never answered', async () => {
  const { clock } = world.processes[0]!;
  const { engine } = world.processes[0]!.client;
  const client = new Client(engine, { clock, ttl: '1h' });
  const records = engine.records.bind(engine);
  let isLost = false;
  engine.records = (request, ...rest) => {
    if (isLost || !JSON.stringify(request).includes('/tick/s/')) return records(request, ...rest);
    isLost = true;
    return new Promise(() => {});
  };
  client.schedule('s', '0 * * * *', () => write('runs'));
  await until(2 * 3_600);
  expect(isLost).toBe(true);
  expect(log).toHaveLength(2);
  await finish(client.close());
});

test('the history keeps the newest 100 reports, shrinks to a lower limit, and ends with its schedule', async () => {
  const seconds = async (): Promise<number[]> =>
    (await finish(b.schedules.history('s', { limit: 1_000 }))).map(
      ({ atMs }) => (atMs - firstMs) / 1_000,
    );
  const first = a.schedule('s', CRON, () => {});
  await until(1_205);
  expect(await seconds()).toEqual(Array.from({ length: 100 }, (_, i) => 1_200 - 10 * i));
  await finish(first.stop());
  a.schedule('s', CRON, () => {}, { historyMax: 2 });
  await until(1_305);
  expect(await seconds()).toEqual([1_300, 1_290]);
  await finish(b.schedules.remove('s'));
  expect(await seconds()).toEqual([]);
});

test.each([
  [['s', 'x', () => {}], /"x" is not a cron expression/],
  [['s', CRON, () => {}, { timeZone: 'Mars' }], /there is no time zone "Mars"/],
  [
    ['s', CRON, () => {}, { overlap: 'maybe' }],
    /overlap: expected one of skip, one-more, cancel, allow/,
  ],
  [['s', CRON, () => {}, { missedMax: 101 }], /missedMax: expected a whole number from 1 to 100/],
  [['s', CRON, () => {}, { zone: 'UTC' }], /there is no option "zone"/],
  [['s', CRON, () => {}, { timeLimit: '0s' }], /leave it out for no limit/],
  [['s', CRON], /with a function as the work/],
  [['/s', CRON, () => {}], /"\/s" is not a name/],
])('%j is refused when it is made', (given, message) => {
  const make = a.schedule.bind(a) as (...args: readonly unknown[]) => unknown;
  expect(() => make(...given)).toThrow(message);
});

test('a call with a time limit ends within it, also if its first request is slow', async () => {
  const slow = new (class extends EngineWrapper {
    override async apply(
      ...[request, call]: Parameters<Engine['apply']>
    ): ReturnType<Engine['apply']> {
      await sleep(world.clock, 1_000);
      return await super.apply(request, call);
    }
  })(world.engine);
  const client = new Client(slow, { clock: world.clock, log: () => {} });
  const schedule = client.schedule('s', '0 0 1 1 *', jobOf(100));
  const sinceMs = world.clock.now();
  await expect(finish(schedule.run({ wait: '20s' }))).rejects.toMatchObject({ outcome: 'unknown' });
  expect(world.clock.now() - sinceMs).toBeLessThanOrEqual(20_100);
  await finish(client.close());
});

test('frequent changes do not postpone a process that is not the leader', async () => {
  const first = a.schedule('s', '0 0 1 1 *', () => {});
  await until(0);
  await finish(first.stop());
  b.schedule('s', '0 0 1 1 *', () => write('b'));
  for (let second = 1; second < 4; second += 0.5) {
    await until(second);
    a.schedules.run('s').catch(() => {});
  }
  expect(log).toContain('b 2');
});

test('a job that throws a value without text fails like any other', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', () => {
    throw Object.assign(Object.create(null), { code: 7 });
  });
  await expect(finish(schedule.run())).rejects.toThrow('failed: {"code":7}');
});

test('a schedule that is stopped before it was stored does not store its expression later', async () => {
  await finish(a.schedule('s', '0 0 1 1 *', jobOf(0)).stop());
  await until(0);
  expect(await finish(b.schedules.list())).toEqual([]);
});

test('a schedule whose lock is held for another purpose says so, once', async () => {
  const errors: string[] = [];
  const log = (level: string, line: string): unknown => level === 'error' && errors.push(line);
  const client = new Client(world.engine, { clock: world.clock, log });
  await finish(b.election('s').campaign());
  client.schedule('s', CRON, jobOf(0));
  await until(60);
  expect(errors).toEqual([expect.stringContaining('a tick cannot start, because "s" is held')]);
  await finish(client.close());
});

test('the report on a failed job names the cause of its error', async () => {
  const schedule = a.schedule('s', '0 0 1 1 *', () => {
    throw new TypeError('fetch failed', { cause: new Error('ECONNREFUSED') });
  });
  await expect(finish(schedule.run())).rejects.toThrow('fetch failed (Error: ECONNREFUSED)');
});
