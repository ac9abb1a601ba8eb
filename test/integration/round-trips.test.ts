/**
 * Counts the round trips that each call in `bench network` takes on warm connections. The hand-written locks are the
 * controls, because you can count their round trips by reading them.
 */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import { CALLS, newName, type Side } from '../../bench/network/calls.ts';
import {
  type Network,
  SERVERS,
  type ServerName,
  startServer,
} from '../../bench/network/servers.ts';
import { ManualClock } from '../../packages/holdfast/src/base/clock.ts';
import { quantile } from '../experiments/support/child.ts';

const WARM_UP_CALLS = 5;
const COUNTED_CALLS = 21;

const urls = new Map<ServerName, string>();
const proxies: TcpProxy[] = [];
const closing: (() => unknown)[] = [];
const network: Network = {
  cleanup: (close) => closing.unshift(close),
  async startProxy(port) {
    const proxy = await startProxy(port);
    proxies.push(proxy);
    network.cleanup(() => proxy.close());
    return proxy.port;
  },
};
const isInstalled = (name: ServerName): boolean => installed(SERVERS[name].command);

beforeAll(async () => {
  for (const name of (Object.keys(SERVERS) as ServerName[]).filter(isInstalled))
    urls.set(name, (await startServer(name, network)).url);
});
afterAll(async () => {
  for (const close of closing) await close();
});

/** Returns the median, because a renewal can happen during any call. */
async function countRoundTrips({ open }: Side): Promise<number> {
  const readCounter = () => proxies.reduce((sum, { roundTrips }) => sum + roundTrips, 0);
  const run = await open({
    // Freeze the clock. Otherwise, on a slow machine, most long calls would overlap with a renewal
    // or a poll.
    clock: new ManualClock(),
    urlOf: (name) => urls.get(name)!,
    cleanup: (close) => onTestFinished(async () => void (await close())),
  });
  const counts: number[] = [];
  while (counts.length < WARM_UP_CALLS + COUNTED_CALLS) {
    const before = readCounter();
    await run(newName());
    counts.push(readCounter() - before);
  }
  return quantile(counts.slice(WARM_UP_CALLS), 0.5);
}

for (const { title, servers, ours, peer } of Object.values(CALLS)) {
  describe.skipIf(!servers.every(isInstalled))(title, () => {
    test(`takes ${ours.roundTrips} round trips`, async () => {
      expect(await countRoundTrips(ours)).toBe(ours.roundTrips);
    });

    test(`control: ${peer.roundTrips} round trips with ${peer.name}`, async () => {
      expect(await countRoundTrips(peer)).toBe(peer.roundTrips);
    });
  });
}
