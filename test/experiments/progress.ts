/**
 * Never stuck: after each fault, the next waiter works within one TTL and two seconds, or `connect` fails and names the
 * remedy. A case also fails if its fault did not happen. `--engine NAME` selects one engine, and `--case TEXT` the cases
 * whose names contain the text.
 *
 * The control is a waiter that depends on a notification which never comes. It keeps the lock without knowing it.
 */

import { errorMessage } from '../../packages/holdfast/src/model/errors.ts';
import type { Context, Experiment, Report } from '../../scripts/experiment.ts';
import { type Case, GROUPS, isStuckWithoutNotices } from './progress/cases.ts';
import { Scene } from './progress/scene.ts';
import { ENGINE_PACKAGES, withEngine } from './support/engines.ts';

const ENGINES = ['postgres', 'redis', 'etcd', 'directory'];

export const experiment: Experiment = {
  about: 'lost notifications, dead connections, frozen and killed holders: the next waiter works',
  needs: { ...ENGINE_PACKAGES, 'redis-server': 'redis-server' },
  async run(context: Context): Promise<Report> {
    const { engine: chosen, case: text } = context.options;
    const results: Record<string, number | string> = {};
    const control: Record<string, boolean> = {};
    let failures = 0;
    for (const kind of typeof chosen === 'string' ? [chosen] : ENGINES) {
      await withEngine(context, kind, async (engine, inner) => {
        const run = async ({ name, run: work }: Case): Promise<void> => {
          await using scene = new Scene(inner, engine, kind);
          const outcome = await work(scene).catch((error) => {
            failures++;
            return `FAILED: ${errorMessage(error)}`;
          });
          results[`${kind}: ${name}`] = typeof outcome === 'number' ? `${outcome} ms` : outcome;
          context.log(`${kind}: ${name}: ${results[`${kind}: ${name}`]}`);
        };
        const runControl = async (): Promise<void> => {
          await using scene = new Scene(inner, engine, kind);
          control[`${kind}: the next waiter is stuck`] = await isStuckWithoutNotices(scene);
        };
        const applies = ({ name, engines }: Case): boolean =>
          (engines?.includes(kind) ?? true) && (typeof text !== 'string' || name.includes(text));
        for (const [at, group] of GROUPS.entries())
          await Promise.all([...group.filter(applies).map(run), at === 0 && runControl()]);
      });
    }
    const broke = Object.values(control).every(Boolean);
    return {
      ok: failures === 0 && broke,
      results: { ...results, failures },
      control: { broke, ...control },
    };
  },
};
