/** Runs the examples with several hosts. */
import { beforeAll, expect, test } from 'vitest';
import { story as greenWave } from '../../examples/green-wave.ts';
import { story as robots } from '../../examples/robots-in-a-partition.ts';
import { story as routers } from '../../examples/router-pair.ts';
import type { Story } from '../../scripts/experiment.ts';
import { missing } from '../../scripts/packages.mjs';
import { lockNetwork, NETWORK_LOCK_MS } from '../support/network-lock.ts';
import { runExperiment } from '../support/run-experiment.ts';
import { Network, NO_NETWORK } from '../support/servers/network.ts';

beforeAll(lockNetwork, NETWORK_LOCK_MS);

test.for<[string, Story]>([
  ['two routers never have the same address, although keepalived adds it to both', routers],
  ['a traffic light that reboots keeps its vote, so there is one coordinator', greenWave],
  ['a minority gets no lock, and guards refuse its former holder', robots],
])('%s', { timeout: 240_000 }, async ([, story], { skip }) => {
  const packages = missing({ ...story.needs });
  skip(packages.length > 0, `needs ${packages.join(', ')}`);
  skip(!Network.isPermitted(), NO_NETWORK);
  const { report, log } = await runExperiment(story);
  expect(report, log.join('\n')).toMatchObject({ ok: true });
});
