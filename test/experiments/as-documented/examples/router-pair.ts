/**
 * The router that holds the address hangs, and is cut off from the other machines. We ask each
 * router's kernel whether it has the address.
 */

import { mkdirSync, writeFileSync } from 'node:fs';
import { stopProcess } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { AddressLog } from '../../one-holder/gateway/address-log.ts';
import { HOST_NEEDS, startHosts } from '../../support/hosts.ts';
import type { Application } from './support/application.ts';
import { PATIENCE_MS } from './support/program.ts';
import { defineStory } from './support/story.ts';

/** Five times the TTL in gateway.sh. A takeover needs two if etcd has to elect a leader first. */
const TAKEOVER_MS_MAX = 30_000;

export const story = defineStory({
  name: 'router-pair',
  about: 'only one of two routers holds the gateway address during a network partition',
  needs: { ...HOST_NEEDS, arping: 'iputils-arping' },
  hasHosts: true,
  expected: { 'routers with the address': 1, 'ever two at once': false },
  outcome: 'The other router took over the address, and the two never had it at the same time.',
  controls: [
    {
      name: 'without a lifetime',
      change: 'gateway.sh elects the same way, but adds an address that never expires',
      edits: [['gateway.sh', 'exec holdfast', 'PATH="$PWD/forever:$PATH" exec holdfast']],
      harm: { 'routers with the address': 2 },
      damage: "The hung router couldn't remove the address, so both routers have it.",
    },
    {
      name: 'without the witness',
      isLong: true,
      change: 'the etcd cluster only has the two routers in it',
      edits: [['gateway.service', ',10.0.0.4:2379', '']],
      harm: { 'routers with the address': 0 },
      damage: "The healthy router isn't a majority on its own, so the network has no gateway.",
    },
  ],
  async drive(app, context) {
    const machines = /HOLDFAST_URL=(.*)/.exec(app.read('gateway.service'))![1]!.split(',');
    const { network, url } = await startHosts(context, machines.length);
    const log = await AddressLog.start(network);
    context.cleanup(() => log.close());
    const address = network.address(200);
    Object.assign(app.env, { HOLDFAST_URL: url, ADDRESS: `${address}/24 dev eth0` });
    app.env.PATH += ':/usr/sbin';
    writeIpWithoutLifetimes(app);
    const routers = [0, 1].map((router) =>
      app.start(nameOf(router), 'sh gateway.sh', { within: network.locations[router]!.within }),
    );
    const holders = () => log.holders(address);
    await eventually(() => holders().length === 1, 'the first gateway', PATIENCE_MS);
    const leader = holders()[0]!;
    app.say('has the address', nameOf(leader));

    network.partition([leader]);
    await stopProcess(routers[leader]!.child.pid!);
    app.highlight('is CUT OFF from the network, and its holdfast process HANGS', nameOf(leader));
    // A timeout isn't an error here, because there's no takeover without the witness.
    await eventually(() => holders().includes(1 - leader), 'the takeover', TAKEOVER_MS_MAX).catch(
      () => {},
    );
    for (const router of [leader, 1 - leader]) {
      const state = holders().includes(router) ? 'has' : "doesn't have";
      app.highlight(`${state} the address now, according to its kernel`, nameOf(router));
    }
    return {
      'routers with the address': holders().length,
      'ever two at once': log.shared(address) > 0,
    };
  },
});

function nameOf(router: number): string {
  return `router-${router + 1}`;
}

/** Writes `forever/ip`, which runs the real `ip` without the arguments that set a lifetime. */
function writeIpWithoutLifetimes(app: Application): void {
  const script = `#!/bin/sh\nexec ${locate('ip')} $(echo "$@" | sed 's/ valid_lft.*//')\n`;
  mkdirSync(app.path('forever'));
  writeFileSync(app.path('forever/ip'), script, { mode: 0o755 });
}
