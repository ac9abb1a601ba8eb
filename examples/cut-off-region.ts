/**
 * A content network has three regions with two caches each, nginx and Varnish. Two regions change a page at the same time, while the
 * third one is cut off. Both purges end with the names of the caches that have not confirmed them. When the region is back, the newer
 * purge arrives first. Then the origin of the region fails over to a replica that lags behind, and the older purge arrives.
 *
 * One authority for all regions has numbered the changes of the page. The cache agent of the region compares the numbers, and keeps the
 * newer page. Without this check the caches drop it, load the older one, and keep that for an hour.
 */

import type { Context, Story } from '../scripts/experiment.ts';
import { CACHE_NEEDS, ContentNetwork } from '../test/experiments/regions/content-network.ts';

const MEASURE = 'caches that went back to the older page';

export const story: Story = {
  about: 'a region is cut off during two purges: readers get the newest page, or an old one again',
  needs: CACHE_NEEDS,
  columns: ['numbers are checked', 'not checked'],
  async run(context: Context) {
    const network = await ContentNetwork.start(context);
    await network.publish();
    network.read();
    await network.round(0);
    const { checked, unchecked } = network.returns;
    const failures = network.wrongNames + network.falseConfirmations + network.lostPurges;
    return {
      ok: checked === 0 && failures === 0 && unchecked > 0,
      results: { [MEASURE]: checked },
      control: { [MEASURE]: unchecked },
    };
  },
};
