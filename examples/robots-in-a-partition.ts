/**
 * Five hosts have a robot and a computer each. The robots share one charging pad, and the computers one 3D printer. Each device has a
 * lock in the etcd cluster of the hosts. Host 1 has both, and is cut off from the cluster together with host 2. Both still reach the
 * devices.
 *
 * Host 2 asks for the devices and does not get them, because two of five hosts decide nothing. One of the other three gets them when the
 * leases of host 1 have expired. But the charger and the printer program of host 1 know nothing of leases, and go on. Only the guards
 * at the devices can stop them.
 */

import type { Results, Story } from '../scripts/experiment.ts';
import { HOST_NEEDS, startHosts } from '../test/experiments/support/hosts.ts';
import { cutOffHolders, SharedDevice } from './support/charging-pad/shared-device.ts';

export const story: Story = {
  about: 'five robots and one charging pad in a partition: one at a time, or two at once',
  needs: HOST_NEEDS,
  async run(context) {
    const hosts = await startHosts(context, 5);
    const devices = await SharedDevice.startAll(context, hosts, 'pad', 'printer');
    await cutOffHolders(hosts, devices, 0);
    const resultsOf = (kind: 'guarded' | 'open'): Results => ({
      'devices with two users at once': devices.filter(({ mixed }) => mixed[kind] > 0).length,
      'devices that the minority got': devices.filter((one) => one.minorityGrants > 0).length,
    });
    const [results, control] = [resultsOf('guarded'), resultsOf('open')];
    const ok = Object.values(results).every((count) => count === 0);
    return { ok: ok && control['devices with two users at once'] === 2, results, control };
  },
};
