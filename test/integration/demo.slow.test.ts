/** Runs the demo over HTTP, and does the things that a visitor isn't supposed to do. `prove demo` clicks through it in a browser. */
import { execFile } from 'node:child_process';
import { get } from 'node:http';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { type Demo, startDemo } from '#support/demo.ts';
import type { StoryId } from '../../demo/protocol.ts';
import { CONSOLE_HEADER } from '../../packages/holdfast/src/operator/console/protocol.ts';

vi.setConfig({ testTimeout: 180_000, hookTimeout: 300_000 });
const PATIENTLY = { timeout: 90_000, interval: 100 };

let demo: Demo;
beforeAll(async () => {
  demo = await startDemo([process.execPath, 'scripts/start.mjs', '--port', '0']);
});
afterAll(() => demo?.signalAll('SIGTERM'));

const post = (path: string, headers = {}) => fetch(demo.url + path, { method: 'POST', headers });
const press = (button: string) => post(`demo/press?${new URLSearchParams({ button })}`);
const readStory = async (id: StoryId) =>
  (await demo.readState()).stories.find((story) => story.id === id)!;
const readStatuses = async () => (await demo.readState()).workers.map(({ status }) => status);

async function waitForConclusion(id: StoryId): Promise<string> {
  await expect.poll(async () => (await readStory(id)).status, PATIENTLY).toBe('idle');
  return (await readStory(id)).steps.find(({ tone }) => tone)!.text;
}

test("other websites can't start a story or read the console", async () => {
  const foreign = await post('demo/press?button=Freeze a lock holder', { origin: 'http://a.test' });
  expect(foreign.status).toBe(403);
  expect((await readStory('stale-write')).steps).toEqual([]);
  const status = await new Promise((resolve) =>
    get(demo.url, { headers: { host: 'a.test' } }, (response) =>
      resolve(response.resume().statusCode),
    ),
  );
  expect(status).toBe(403);
});

test("a second click doesn't start anything while a story is running", async () => {
  await Promise.all([press('Send a burst of webhooks'), press('Send a burst of webhooks')]);
  await press('Kill a worker mid-job');
  expect(await waitForConclusion('ordering-key')).toMatch(
    /account-1 committed in the order 1, 2, 3, 4, 5,/,
  );
  expect((await readStory('crashed-worker')).steps).toEqual([]);
});

test('a story stops when its worker dies, and works again after a restart', async () => {
  await press('Freeze a lock holder');
  await expect.poll(readStatuses, PATIENTLY).toEqual(['frozen', 'running']);
  process.kill((await demo.readState()).workers[0]!.pid!, 'SIGKILL');
  expect(await waitForConclusion('stale-write')).toContain('worker-1 process died (SIGKILL)');
  await post('demo/restart');
  await expect.poll(readStatuses, PATIENTLY).toEqual(['running', 'running']);
  await press('Kill a worker mid-job');
  expect(await waitForConclusion('crashed-worker')).toContain('exactly once');
});

test.each([
  ['order-1', 'call-again', /charged 2 times/],
  ['order-2', 'abandon', /without a receipt/],
])(
  'the payment story for %s reports the damage that %s causes',
  async (order, decision, conclusion) => {
    await press("Lose a payment's response");
    await expect
      .poll(async () => (await readStory('payment')).status, PATIENTLY)
      .toBe('waiting-for-visitor');
    const headers = { [CONSOLE_HEADER]: '1' };
    const id = `charge/${order}`;
    const effect = await fetch(`${demo.url}?api=effect&id=${id}`, { headers });
    const { version } = (await effect.json()) as { version: string };
    await post(
      `?${new URLSearchParams({ api: 'resolve-effect', id, decision, version })}`,
      headers,
    );
    expect(await waitForConclusion('payment')).toMatch(conclusion);
  },
);

test.each([
  [
    'Send a burst of webhooks',
    'ordering-key',
    'webhook',
    'account-3/event-4',
    /order 1, 2, 3, 5.*cancelled/,
  ],
  [
    'Kill a worker mid-job',
    'crashed-worker',
    'import',
    'catalog-2',
    /was cancelled after \d+ pages/,
  ],
] as const)(
  '"%s" finishes when the visitor cancels its job',
  async (button, story, name, id, conclusion) => {
    await press(button);
    await expect
      .poll(async () => (await readStory(story)).steps.length, PATIENTLY)
      .toBeGreaterThan(1);
    await post(`?${new URLSearchParams({ api: 'cancel-job', name, id })}`, {
      [CONSOLE_HEADER]: '1',
    });
    expect(await waitForConclusion(story)).toMatch(conclusion);
    expect(await readStatuses()).toEqual(['running', 'running']);
  },
);

test('a bad port gets an error that says what to do', async () => {
  const run = promisify(execFile)(process.execPath, ['scripts/start.mjs', '--port', 'eighty']);
  await expect(run).rejects.toThrow('Pass a port from 0 to 65535');
});

test('no process is left behind when the main process is killed, even a frozen one', async () => {
  await press('Freeze a lock holder');
  await expect.poll(readStatuses, PATIENTLY).toEqual(['frozen', 'running']);
  process.kill(demo.pid, 'SIGKILL');
  expect(await demo.closed).toBeNull();
});
