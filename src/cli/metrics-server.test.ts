import { expect, onTestFinished, test } from 'vitest';
import type { HoldfastMetrics } from '../metrics.ts';
import { listenAt, metricsServer } from './metrics-server.ts';

test('serves /metrics and nothing else, and reports an address that is in use', async () => {
  const metrics = { render: () => 'up 1\n' } as HoldfastMetrics;
  const server = metricsServer(metrics);
  onTestFinished(() => void server.close());
  const address = await listenAt(server);
  expect(await (await fetch(`http://${address}/metrics`)).text()).toBe('up 1\n');
  expect((await fetch(`http://${address}/other`)).status).toBe(404);
  await expect(listenAt(metricsServer(metrics), address)).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining(`cannot listen on ${address}`),
  });
}, 10_000);
