/**
 * The router that holds the address is cut off from its peer and the witness. We ask each router's
 * kernel whether it has the address.
 */

import { writeFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { eventually } from '#support/waiting.ts';
import { AddressLog } from '../../one-holder/gateway/address-log.ts';
import { keepalivedConfig } from '../../one-holder/gateway/routers.ts';
import { HOST_NEEDS, startHosts } from '../../support/hosts.ts';
import { PATIENCE_MS } from './support/program.ts';
import { defineStory } from './support/story.ts';

const SETTLE_MS = 5_000;

export const story = defineStory({
  name: 'router-pair',
  about: 'only one of two routers holds the gateway address during a network partition',
  needs: { ...HOST_NEEDS, arping: 'iputils-arping', keepalived: 'keepalived' },
  hasHosts: true,
  expected: { 'routers with the address': 1, 'ever two at once': false },
  outcome: 'The other router took over the address, and the two never had it at the same time.',
  controls: [
    {
      name: 'without the witness',
      change: 'keepalived manages the address, without a third machine to break ties',
      edits: [
        [
          'gateway.sh',
          'holdfast lead gateway --ttl 6s --address "$ADDRESS"',
          'keepalived --vrrp --dont-fork --use-file "$VRRP" --pid "$VRRP.1" --vrrp_pid "$VRRP.2"',
        ],
      ],
      harm: { 'routers with the address': 2 },
      damage: 'Both routers have the address.',
    },
  ],
  async drive(app, context) {
    const { network, url } = await startHosts(context, 3);
    const log = await AddressLog.start(network);
    context.cleanup(() => log.close());
    const address = network.address(200);
    Object.assign(app.env, { HOLDFAST_URL: url, ADDRESS: `${address}/24 dev eth0` });
    app.env.PATH += ':/usr/sbin';
    for (const router of [0, 1]) {
      const env = { VRRP: app.path(`vrrp-${router}`) };
      writeFileSync(env.VRRP, keepalivedConfig(network, router, address));
      const { within } = network.locations[router]!;
      const program = app.start(`router-${router + 1}`, 'sh gateway.sh', { env, within });
      context.cleanup(() => {
        network.heal();
        return program.stop();
      });
    }
    const holders = () => log.holders(address);
    await eventually(() => holders().length === 1, 'the first gateway', PATIENCE_MS);
    // Let the routers settle, because keepalived moves the address to a router with a higher
    // priority even if that router started later.
    await pause(SETTLE_MS);
    await eventually(() => holders().length === 1, 'one gateway', PATIENCE_MS);
    const leader = holders()[0]!;
    network.partition([leader]);
    app.say('has the address, and is cut off from the other two machines', `router-${leader + 1}`);
    await eventually(() => holders().includes(1 - leader), 'the takeover', PATIENCE_MS);
    app.say('adds the address', `router-${2 - leader}`);
    return {
      'routers with the address': holders().length,
      'ever two at once': log.shared(address) > 0,
    };
  },
});
