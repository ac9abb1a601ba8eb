/** Runs the demo over HTTP, and does the things that a visitor isn't supposed to do. `prove demo` clicks through it in a browser. */
import { execFile } from 'node:child_process';
import { get } from 'node:http';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { type Demo, startDemo } from '#support/demo.ts';
import type { RunState, StoryId } from '../../demo/protocol.ts';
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
const readRun = async (id: StoryId) =>
  (await demo.readState()).stories.find((story) => story.id === id)!.run;
const readStatuses = async () => (await demo.readState()).workers.map(({ status }) => status);
const readConsole = async <T>(query: Record<string, string>) => {
  const url = `${demo.url}console/?${new URLSearchParams(query)}`;
  return (await (await fetch(url, { headers: { [CONSOLE_HEADER]: '1' } })).json()) as T;
};
const useConsole = (query: Record<string, string>) =>
  post(`console/?${new URLSearchParams(query)}`, { [CONSOLE_HEADER]: '1' });

async function waitForStatus(id: StoryId, status: RunState['status']): Promise<RunState> {
  await expect.poll(async () => (await readRun(id))?.status, PATIENTLY).toBe(status);
  return (await readRun(id))!;
}

async function waitForVerdict(id: StoryId): Promise<string> {
  const { headline, explanation } = (await waitForStatus(id, 'finished')).verdict!;
  return `${headline} ${explanation}`;
}

test("other websites can't start a story or read the console", async () => {
  const foreign = await post('demo/press?button=Freeze a lock holder', { origin: 'http://a.test' });
  expect(foreign.status).toBe(403);
  expect(await readRun('stale-write')).toBeUndefined();
  const status = await new Promise((resolve) =>
    get(demo.url, { headers: { host: 'a.test' } }, (response) =>
      resolve(response.resume().statusCode),
    ),
  );
  expect(status).toBe(403);
});

test("a second click doesn't start anything while a story is running", async () => {
  await press('Cut off the leader');
  const first = await readRun('cut-off-leader');
  await press('Cut off the leader');
  await press('Kill the leader mid-run');
  const { steps, startedAtMs } = await waitForStatus('cut-off-leader', 'finished');
  expect(startedAtMs).toBe(first!.startedAtMs);
  expect(steps.filter(({ text }) => /is cut off|rejoins/.test(text))).toHaveLength(2);
  expect(await readRun('billing')).toBeUndefined();
});

test.each([
  ['stale-write', 'Freeze a lock holder', /freezes/, 'sold once'],
  ['cut-off-leader', 'Cut off the leader', /is the leader/, 'never more than one'],
  ['billing', 'Kill the leader mid-run', /leads the run/, 'exactly once'],
] as const)(
  'the %s story stops when its worker dies, and works right after a restart',
  async (id, button, step, verdict) => {
    await press(button);
    const findVictim = async () =>
      (await readRun(id))!.steps.find(({ text }) => step.test(text))?.worker;
    await expect.poll(findVictim, PATIENTLY).toBeDefined();
    const [victim, { workers }] = [await findVictim(), await demo.readState()];
    process.kill(workers.find(({ name }) => name === victim)!.pid!, 'SIGKILL');
    expect(await waitForVerdict(id)).toContain(`${victim} process died (SIGKILL)`);
    await post('demo/restart');
    await expect.poll(readStatuses, PATIENTLY).toEqual(['running', 'running']);
    await press(button);
    expect(await waitForVerdict(id)).toContain(verdict);
  },
);

test('the billing story stops if the visitor cancels its run in the console', async () => {
  await press('Kill the leader mid-run');
  const running = { api: 'jobs', name: 'billing', state: 'running' };
  const id = await vi.waitUntil(
    async () => (await readConsole<{ items: { id: string }[] }>(running)).items[0]?.id,
    PATIENTLY,
  );
  await useConsole({ api: 'cancel-job', name: 'billing', id });
  expect(await waitForVerdict('billing')).toMatch(/stopped after \d+ bills/);
  expect(await readStatuses()).toEqual(['running', 'running']);
});

test('the payment story reports the damage if the visitor charges the card again', async () => {
  await press('Kill a worker mid-payment');
  await waitForStatus('checkout', 'waiting-for-visitor');
  await press('No, charge the card again');
  expect(await waitForVerdict('checkout')).toContain('charged twice');
});

test('the payment story finishes if the visitor abandons the payment in the console', async () => {
  await press('Kill a worker mid-payment');
  await waitForStatus('checkout', 'waiting-for-visitor');
  const id = 'charge/order-2';
  const { version } = await readConsole<{ version: string }>({ api: 'effect', id });
  await useConsole({ api: 'resolve-effect', id, decision: 'abandon', version });
  expect(await waitForVerdict('checkout')).toContain("doesn't have a receipt");
});

test('the payment story finishes if the visitor cancels its job in the console', async () => {
  await press('Kill a worker mid-payment');
  await waitForStatus('checkout', 'waiting-for-visitor');
  await useConsole({ api: 'cancel-job', name: 'checkout', id: 'order-3' });
  expect(await waitForVerdict('checkout')).toContain("doesn't have a receipt");
  expect(await readStatuses()).toEqual(['running', 'running']);
});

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
