/**
 * Two routers share the address that all hosts of a network use as their gateway. A third machine, which carries no traffic, is their
 * witness. The router that has the address is cut off from the other two machines. The hosts still reach both routers.
 *
 * keepalived runs on both routers, with an address of its own. Its second router hears nothing from the first one and adds the
 * address. Now two routers have it, and each host uses one or the other. With `holdfast lead --address`, a router needs two of the three
 * machines. The first one cannot renew its lease, and its kernel removes the address before the second one adds it.
 *
 * docs/router-pair.md shows how to set up such a pair.
 */

import type { Results, Story } from '../scripts/experiment.ts';
import type { Gateway } from '../test/experiments/gateway/routers.ts';
import { NEEDS, onlyHolder, startRouters } from '../test/experiments/gateway.ts';
import { eventually } from '../test/support/waiting.ts';

const PATIENCE_MS = 60_000;

export const story: Story = {
  about: 'two routers that share an address are cut off from each other: one gateway, or two',
  needs: NEEDS,
  columns: ['holdfast', 'keepalived'],
  async run(context) {
    const setup = await startRouters(context);
    const { hosts, log, holdfast, keepalived } = setup;
    const [leader, master] = [
      await onlyHolder(setup, holdfast),
      await onlyHolder(setup, keepalived),
    ];
    context.log(
      `router ${leader + 1} has the address of holdfast, router ${master + 1} that of keepalived`,
    );

    hosts.network.partition([leader]);
    context.log(`router ${leader + 1} is cut off from the other router and from the witness`);
    const isOn = (gateway: Gateway, router: number) => () =>
      log.holders(gateway.address).includes(router);
    await eventually(isOn(keepalived, 1 - master), 'the second master', PATIENCE_MS);
    context.log(
      `keepalived: router ${2 - master} adds the address; routers with it: ${log.holders(keepalived.address).length}`,
    );
    await eventually(isOn(holdfast, 1 - leader), 'the next leader', PATIENCE_MS);
    context.log(
      `holdfast: router ${2 - leader} adds the address; routers with it: ${log.holders(holdfast.address).length}`,
    );

    const resultsOf = ({ address }: Gateway): Results => ({
      'routers with the address': log.holders(address).length,
      'ms with two gateways': log.sharedMs(address),
    });
    const [results, control] = [resultsOf(holdfast), resultsOf(keepalived)];
    const ok = log.shared(holdfast.address) === 0 && log.shared(keepalived.address) > 0;
    return { ok, results, control };
  },
};
