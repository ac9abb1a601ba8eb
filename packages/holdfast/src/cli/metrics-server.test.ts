/** Tests the HTTP server that exposes the CLI's metrics. */

import { Gauge, Registry } from 'prom-client';
import { expect, onTestFinished, test } from 'vitest';
import { listenAt } from './address.ts';
import { metricsServer } from './metrics-server.ts';

test('serves /metrics and nothing else, and reports an address that is in use', async () => {
  const metrics = new Registry();
  new Gauge({ name: 'up', help: 'Up.', registers: [metrics] }).set(1);
  const server = metricsServer(metrics);
  onTestFinished(() => void server.close());
  const address = await listenAt(server);
  expect(await (await fetch(`http://${address}/metrics`)).text()).toContain('\nup 1\n');
  expect((await fetch(`http://${address}/other`)).status).toBe(404);
  await expect(listenAt(metricsServer(metrics), address)).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining(`Couldn't listen on ${address}`),
  });
}, 10_000);
