import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import { Client, connect } from '../client/client.ts';
import { Tick } from '../client/schedule/tick.ts';
import { openMemoryEngine } from '../engine/memory.ts';
import { command, post } from './jobs.ts';

let hf: Client;
beforeAll(async () => {
  const engine = openMemoryEngine({ clock: systemClock, random: systemRandom });
  hf = new Client(engine, {}, { ownsEngine: true });
});
afterAll(() => hf.close());

const AT = new Date('2027-01-01T01:00:00Z');

/** Runs an attempt of the same tick, as after the loss of the previous one. */
async function attempt<T>(job: (tick: Tick) => T | Promise<T>, name = 'billing'): Promise<T> {
  const open = { atMs: AT.getTime(), attempts: 1, failures: 0 };
  return await hf.lock(name).run((grant) => job(new Tick(name, open, grant)));
}

test('a job that makes another one and does not run it has failed', async () => {
  const made = command('true');
  const jobs: Record<string, (tick: Tick) => unknown> = {
    returned: () => made,
    awaited: async () => void (await post('http://127.0.0.1:1')),
    'made-earlier': async () => void (await made),
    called: (tick) => command('true')(tick),
  };
  const states: string[] = [];
  for (const [name, job] of Object.entries(jobs)) {
    const schedule = hf.schedule(name, '0 0 1 1 *', job);
    states.push(await schedule.run().then(({ state }) => state, String));
    await schedule.stop();
  }
  const refused = expect.stringContaining('call it with the tick');
  expect(states).toEqual([refused, refused, refused, 'done']);
});

test('a job refuses a grant in place of a tick', async () => {
  await expect(hf.lock('x').run(command('true') as never)).rejects.toThrow('call it with the tick');
});

describe('a request', () => {
  const received: IncomingMessage[] = [];
  let answer: (() => void) | undefined;
  let streaming: ServerResponse | undefined;
  let server: Server;
  let url = '';
  beforeAll(async () => {
    server = createServer((request, response) => {
      received.push(request);
      if (request.url === '/slow') {
        answer = () => response.end();
        return;
      }
      if (request.url === '/progress') {
        response.write('row 1');
        streaming = response;
        return;
      }
      if (request.url === '/refused') {
        response.writeHead(403, { 'content-type': 'application/problem+json' });
        response.end(JSON.stringify({ detail: 'wrong lock', more: 'x'.repeat(100_000) }));
        return;
      }
      response.writeHead(request.url === '/good' ? 201 : 303, { location: '/good' }).end('text');
    });
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  });
  afterAll(() => server.close());

  test('waits for the answer for as long as the tick may take', async () => {
    // `fetch` creates the timer for its timeout only once. This test comes first, so that it would be a fake timer.
    try {
      const posting = attempt((tick) => {
        // Not earlier: the timers of the session follow the real clock.
        vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
        return post(`${url}/slow`)(tick);
      });
      while (!received.some((request) => request.url === '/slow')) await nextTurn();
      vi.advanceTimersByTime(400_000);
      answer!();
      await posting;
    } finally {
      vi.useRealTimers();
    }
  });

  test('has the id of the tick and its grant, and another status is an error', async () => {
    await attempt(post(`${url}/good`, { headers: { authorization: 'Bearer 1' } }));
    expect(received[1]).toMatchObject({
      method: 'POST',
      headers: {
        authorization: 'Bearer 1',
        'idempotency-key': 'billing/2027-01-01T01:00:00.000Z',
        'holdfast-token': expect.stringContaining('"lock":"billing"'),
      },
    });
    await expect(attempt(post(`${url}/moved`))).rejects.toThrow(/the status 303/);
    expect(received).toHaveLength(3);
  });

  test('has its own idempotency key for each step', async () => {
    await attempt(post(`${url}/good`, { step: 'ada' }));
    expect(received.at(-1)?.headers['idempotency-key']).toBe(
      'billing/2027-01-01T01:00:00.000Z/ada',
    );
  });

  test.each([
    { ending: 'end', outcome: 'done' },
    { ending: 'destroy', outcome: 'Error: the connection closed before the end of the response' },
    { ending: 'abort', outcome: 'Error: too late' },
  ] as const)('lasts as long as its response: $ending', async ({ ending, outcome }) => {
    streaming = undefined;
    const limit = new AbortController();
    const posting = attempt((tick) => {
      tick.grant.abortWith(limit.signal);
      return post(`${url}/progress`)(tick);
    }).then(() => 'done', String);
    await eventually(() => streaming !== undefined, 'the request');
    expect(await Promise.race([posting, pause(100, 'running')])).toBe('running');
    if (ending === 'abort') limit.abort(new Error('too late'));
    else streaming![ending]();
    expect(await posting).toBe(outcome);
  });

  test('is refused if the server would take it for a repetition of another one', async () => {
    const twice = (step?: string) => async (tick: Tick) => {
      await post(`${url}/good`)(tick);
      await post(`${url}/good`, { step })(tick);
    };
    await expect(attempt(twice())).rejects.toThrow(`already has a request to ${url}`);
    await attempt(twice('bob'));
  });

  test('fails with the start of a problem document', async () => {
    const message = /^the server answered with the status 403: \{"detail":"wrong lock".{1,500}$/;
    await expect(attempt(post(`${url}/refused`))).rejects.toThrow(message);
  });

  test('ends with the tick, for its reason', async () => {
    const signal = AbortSignal.abort(new Error('it took longer than 3000 ms'));
    const late = attempt((tick) => {
      tick.grant.abortWith(signal);
      return post(url)(tick);
    });
    await expect(late).rejects.toThrow(signal.reason);
  });
});

test.each([
  { isStopping: true, states: [] },
  { isStopping: false, states: ['failed'] },
])(
  'a command that is ended from outside is left to the next process only during a shutdown: %j',
  async ({ isStopping, states }) => {
    const folder = mkdtempSync(join(tmpdir(), 'holdfast-jobs-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const file = join(folder, 'pid');
    await using client = await connect('memory:', { log: () => {}, ttl: '1m' });
    const job = command('sh', '-c', 'echo $$ > "$0"~; mv "$0"~ "$0"; exec sleep 600', file);
    const schedule = client.schedule('s', '0 0 1 1 *', job);
    const running = schedule.run().catch(() => {});
    await eventually(() => existsSync(file), 'the command', 50_000);
    const ended = isStopping ? schedule.stop() : running;
    process.kill(Number(readFileSync(file, 'utf8')), 'SIGTERM');
    await ended;
    expect((await client.schedules.history('s')).map(({ state }) => state)).toEqual(states);
    expect((await client.schedules.list())[0]?.open).toHaveLength(isStopping ? 1 : 0);
  },
);

test('wrong arguments are refused when the schedule is made', () => {
  expect(() => post('reports')).toThrow(/reports is not a URL/);
  expect(() => post('htps://ann:secret@reports')).toThrow('post: htps://reports is not');
  expect(() => post('ann:secret@reports')).toThrow('post: reports is not');
  expect(() => post('ftp://reports')).toThrow(/is not a URL with http/);
  expect(() => command(undefined as unknown as string)).toThrow(/expected a program/);
  expect(() => command('echo', undefined as unknown as string)).toThrow(/each as a string/);
  expect(() => post('http://reports', { method: 'PUT' } as object)).toThrow(/method/);
  expect(() => command('./nosuch')).toThrow('./nosuch was not found');
});

test('mistakes in a job are refused before its first tick', () => {
  const headers = { authorization: undefined as never };
  expect(() => post('http://localhost/', { headers })).toThrow('"authorization" is missing');
});
