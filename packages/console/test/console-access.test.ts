/** Tests access control for the console's data and actions. */

import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test, vi } from 'vitest';
import { waitUntilStored } from '#support/schedules.ts';
import { listenAt } from '../../holdfast/src/cli/address.ts';
import { connect, type LockClient } from '../../holdfast/src/client/client.ts';
import { type ConsoleOptions, consoleHandler } from '../../holdfast/src/http/index.ts';
import { loopbackServer } from '../../holdfast/src/http/loopback-server.ts';
import { toNodeHandler } from '../../holdfast/src/http/node-handler.ts';
import { CONSOLE_HEADER } from '../../holdfast/src/operator/console/protocol.ts';

const OWN = { [CONSOLE_HEADER]: '1' };
const MOUNT = { path: '/ops', authorize: () => true };

/** Sends a request with `node:http`, because `fetch` doesn't let us set every header. */
async function send(url: string, method = 'GET', headers: Record<string, string> = OWN) {
  const [response] = await once(request(url, { method, headers, agent: false }).end(), 'response');
  return { status: response.statusCode, body: await text(response) };
}

async function stateOf(locks: LockClient): Promise<string> {
  return (await locks.inspect('secret')).holder ? 'held' : 'free';
}

/** Builds the query string for the action that breaks the application's lock. */
async function breakOf(locks: LockClient): Promise<string> {
  const { token } = (await locks.inspect('secret')).holder!;
  const { namespace } = locks.context;
  return `break&name=${namespace}secret&token=${token}&generation=0&reason=r`;
}

async function startApp(namespace = ''): Promise<LockClient> {
  const locks = await connect('memory:', { namespace, log: () => {} });
  onTestFinished(() => locks.close());
  locks.schedule('s', '0 0 1 1 *', () => {});
  await Promise.all([locks.acquire('secret'), waitUntilStored(locks, 's')]);
  return locks;
}

async function standalone(allowActions: ConsoleOptions['allowActions'], namespace = '') {
  const locks = await startApp(namespace);
  const server = loopbackServer(consoleHandler(locks, { ...MOUNT, allowActions }));
  onTestFinished(() => server.close().closeAllConnections());
  return { locks, api: `http://${await listenAt(server)}/ops?api` };
}

test.each([
  ['a form or an image', {}],
  ['a script on another site', { ...OWN, origin: 'http://evil.example' }],
  ['a page on another port', { ...OWN, 'sec-fetch-site': 'same-site' }],
  [
    'a DNS rebinding attack',
    { ...OWN, host: 'localhost.evil.example', origin: 'http://localhost.evil.example' },
  ],
])("%s can't read the console's data or break a lock", async (_, headers) => {
  const { locks, api } = await standalone(true);
  expect((await send(`${api}=overview`, 'GET', headers)).status).toBe(403);
  expect((await send(`${api}=${await breakOf(locks)}`, 'POST', headers)).status).toBe(403);
  expect(await stateOf(locks)).toBe('held');
  // As a control, the console's own page can both read the lock and break it.
  expect((await send(`${api}=overview`)).body).toContain('secret');
  await send(`${api}=${await breakOf(locks)}`, 'POST');
  expect(await stateOf(locks)).toBe('free');
});

/** Mounts the console on an application's server, which accepts any `Host` header. */
async function mounted() {
  const locks = await startApp();
  const handler = consoleHandler(locks, { ...MOUNT, allowActions: true });
  const server = createServer(toNodeHandler(handler));
  onTestFinished(() => server.close().closeAllConnections());
  return { locks, api: `http://${await listenAt(server)}/ops?api` };
}

test('the console rejects other origins over plain HTTP, where browsers omit Sec-Fetch-Site', async () => {
  const { locks, api } = await mounted();
  const from = (origin: string) => ({ ...OWN, host: 'app.test', origin });
  for (const origin of ['http://app.test:8080', 'http://evil.test', 'null']) {
    expect((await send(`${api}=overview`, 'GET', from(origin))).status).toBe(403);
    expect((await send(`${api}=${await breakOf(locks)}`, 'POST', from(origin))).status).toBe(403);
  }
  expect(await stateOf(locks)).toBe('held');
  await send(`${api}=${await breakOf(locks)}`, 'POST', from('http://app.test'));
  expect(await stateOf(locks)).toBe('free');
  // A proxy may rewrite the `Host` header, so the console trusts `Sec-Fetch-Site` when it's there.
  const proxied = { ...from('https://shop.example'), 'sec-fetch-site': 'same-origin' };
  expect((await send(`${api}=overview`, 'GET', proxied)).status).toBe(200);
});

test('the console shortens long values', async () => {
  const { locks, api } = await mounted();
  // Each of these control characters takes six characters in JSON.
  const value = '\u0001'.repeat(20_000);
  await locks.election('poller').campaign({ value });
  const { name } = (await locks.backend.queues({ prefix: '', limit: 100 })).items.find(
    ({ holders }) => holders[0]?.value === value,
  )!;
  for (const read of ['overview&queues', `queue&name=${name}`, `holders&name=${name}`]) {
    const { body } = await fetch(`${api}=${read}`, { headers: OWN });
    let line = '';
    for await (const part of body!.pipeThrough(new TextDecoderStream())) {
      line += part;
      if (line.endsWith('\n')) break;
    }
    expect(line.length, read).toBeLessThan(5_000);
    expect(line, read).toContain('\\u0001…');
  }
});

test('a read-only console rejects actions and malformed requests without changing anything', async () => {
  const { locks, api } = await standalone(false);
  const open = vi.spyOn(locks.backend, 'open');
  for (const action of ['run', 'pause', 'resume', 'retry-job', 'break']) {
    expect((await send(`${api}=${action}&name=s`, 'POST')).status).toBe(403);
    expect((await send(`${api}=${action}&name=s`)).status).toBe(404);
  }
  expect((await send(`${api}=overview`, 'TRACE')).status).toBe(400);
  for (const read of ['about', 'overview', 'queue', 'schedules', 'may-change'])
    expect((await send(`${api}=${read}&name=s`)).status).toBe(200);
  expect((await send(`${api}=runs&name=s`)).status).toBe(404);
  expect((await send(`${api}=constructor`)).status).toBe(404);
  expect((await send(`${api}=queue&name=%00`)).status).toBe(400);
  expect(open).not.toHaveBeenCalled();
});

test('an action is allowed only if allowActions returns exactly true', async () => {
  for (const [result, status] of [
    [false, 403],
    ['no', 403],
    [true, 200],
  ]) {
    const { locks, api } = await standalone(async () => result as boolean);
    expect((await send(`${api}=${await breakOf(locks)}`, 'POST')).status).toBe(status);
  }
});

test('a console neither shows nor breaks a lock outside of its namespace', async () => {
  const { locks, api } = await standalone(true, 'shop/');
  await using other = await connect(locks.backend);
  const { token } = await other.acquire('bank/vault');
  const query = `name=bank/vault&token=${token}&generation=0&reason=r&queues`;
  expect((await send(`${api}=overview&${query}`)).body).not.toContain('vault');
  for (const [route, method] of [['queue'], ['holders'], ['break', 'POST']])
    expect((await send(`${api}=${route}&${query}`, method)).status).toBe(404);
});

test('simultaneous overview requests share one read of the lock queues', async () => {
  const { locks, api } = await standalone(false);
  const queues = vi.spyOn(locks.backend, 'queues');
  await Promise.all(
    [1, 2, 3].map(() =>
      consoleHandler(locks, MOUNT)(new Request(`${api}=overview`, { headers: OWN })),
    ),
  );
  expect(queues).toHaveBeenCalledOnce();
});

test("the console stops watching a lock's holders when the browser disconnects", async () => {
  const { locks, api } = await standalone(false);
  const follow = vi.spyOn(locks.backend, 'followHolders');
  const { body } = await fetch(`${api}=holders&name=secret`, { headers: OWN });
  await body!.cancel();
  await expect.poll(() => follow.mock.lastCall?.[1].aborted).toBe(true);
});
