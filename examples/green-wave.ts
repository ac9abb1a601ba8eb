/**
 * Five traffic lights on a road elect a coordinator, which gives green to the main road and to the side roads in turn. Three lights
 * elect one while the other two are cut off. Then the power of one of its voters fails for a moment, the two lights come back, and the
 * coordinator is cut off from the cluster. It still reaches all lights.
 *
 * The light that rebooted is the only one of the new majority that knew of the election. If its vote is on its disk, the next
 * coordinator waits until the lease of the first one has expired. If its vote was in its memory, there are two coordinators at the same
 * time, even with the same token, so that the guards of the lights cannot tell them apart.
 */

import type { Context, Results, Story } from '../scripts/experiment.ts';
import { HOST_NEEDS, isolated } from '../test/experiments/support/hosts.ts';
import { Road } from './support/green-wave/road.ts';

export const story: Story = {
  about:
    'a traffic light reboots after it has voted: one coordinator, or two and conflicting greens',
  needs: HOST_NEEDS,
  columns: ['votes on disk', 'votes in memory'],
  async run(context) {
    const results = await runOnce(context, false);
    const control = await runOnce(context, true);
    const ok =
      results['coordinators at the same time'] === 1 && results['conflicting greens'] === 0;
    return { ok: ok && control['coordinators at the same time'] === 2, results, control };
  },
};

function runOnce(context: Context, forget: boolean): Promise<Results> {
  context.log(forget ? '\nWith votes in memory only:' : 'With votes on disk:');
  return isolated(context, async (own) => {
    const road = await Road.start(own, forget);
    await road.rebootVoter();
    return {
      'coordinators at the same time': 1 + road.doubles,
      'conflicting greens': road.conflicts,
    };
  });
}
