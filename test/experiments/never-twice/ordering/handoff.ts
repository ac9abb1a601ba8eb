/**
 * Crashes a worker between two jobs with the same ordering key, after its dispatcher has claimed
 * the key but before it has passed the key to the second job.
 */
import assert from 'node:assert/strict';
import { type Fault, strike } from '../jobs/faults.ts';
import { TTL_MS } from '../jobs/messages.ts';
import type { Scene } from '../jobs/scene.ts';
import type { Counts } from '../jobs/stage.ts';
import { until } from '../jobs/waiting.ts';
import { newJob } from './producers.ts';

const POLL_MS = 1_000;
/** Half a TTL and a poll, plus two seconds for running the next job on a busy machine. */
const HANDOFF_MS_MAX = TTL_MS / 2 + POLL_MS + 2_000;
const ATTEMPTS_MAX = 5;

/**
 * Injects the fault, and tries again if it hits the wrong request. That can happen because a
 * worker's poll looks like the dispatcher's query.
 */
export async function crashBetweenJobs(scene: Scene, kind: Fault['kind']): Promise<Counts> {
  for (let attempts = 0; attempts < ATTEMPTS_MAX; attempts++) {
    const tookMs = await measureHandoff(scene, `${scene.name}-${attempts}`, kind);
    if (tookMs === undefined) continue;
    assert(tookMs <= HANDOFF_MS_MAX, `the next job finished after ${Math.round(tookMs)} ms`);
    return { [`next job after a ${kind} between jobs, ms`]: Math.round(tookMs) };
  }
  assert.fail('the fault never hit a dispatcher that had claimed the key');
}

/**
 * Returns how long the second job took to finish, or undefined if the fault missed. Nothing else is
 * enqueued on this key, because a new job would wake another dispatcher and hide a stuck key.
 */
async function measureHandoff(
  scene: Scene,
  name: string,
  kind: Fault['kind'],
): Promise<number | undefined> {
  const { jobs } = scene.place.holdfast;
  const key = { name, orderingKey: 'quiet' };
  const [first, second] = [newJob(key, { plan: 'stop the dispatcher' }), newJob(key)];
  const [victim, successor] = [await scene.start(), await scene.start()];
  await successor.call('enqueue', [first, second]);
  await victim.call('defineCounter', name);
  let isBetweenJobs = false;
  const tookMs = await strike(scene, { kind, step: 'dispatch', victim }, async () => {
    const [before, after] = [await jobs.get(name, first.id), await jobs.get(name, second.id)];
    isBetweenJobs = before?.state === 'completed' && !after?.holdsKey;
    await successor.call('defineCounter', name);
    await until(() => successor.commits.has(second.id), 'the second job');
  });
  assert.deepEqual((await scene.readRows())(`${name}/quiet/counter`), ['2']);
  // A quick handoff means that the fault missed, and the victim hadn't claimed the key yet.
  return isBetweenJobs && tookMs !== undefined && tookMs > TTL_MS / 4 ? tookMs : undefined;
}
