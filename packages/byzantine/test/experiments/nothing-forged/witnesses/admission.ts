/**
 * Runs every lock attack against one witness group, and then the control with one more Byzantine
 * witness.
 */

import { startWitnesses } from '#support/servers/witnesses.ts';
import type { Context, Report } from '../../../../../../scripts/experiment.ts';
import { seededRandom } from '../../../../../holdfast/src/base/random.ts';
import {
  blockLock,
  exploitPruning,
  grantTwice,
  RECOVERY_MS_MAX,
  recover,
  shareToken,
  stealCertificate,
} from './attacks.ts';
import { Replays } from './replays.ts';
import { openScene, type Scene } from './scene.ts';

export async function attackAdmission(
  context: Context,
  liars: number,
  isThreshold: boolean,
): Promise<Report> {
  await using group = await startWitnesses({ count: 3 * liars + 1, liars, isThreshold });
  // Stop the witnesses even if an attack hangs and this function never returns.
  context.cleanup(group.stop);
  const scene = await openScene(context, group, liars);
  const random = seededRandom(context.seed + 2 * liars + Number(isThreshold));
  const planned = {
    'writes with a stolen certificate': await stealCertificate(scene),
    ...(await makeConflicts(scene, 'contested')),
    'locks blocked by false numbers': await blockLock(scene),
  };
  const replays = await new Replays(scene, random, 'random').run(context.long ? 100 : 5);
  const [forgotten, waitMs] = await Promise.all([exploitPruning(scene), recover(scene, 'random')]);
  const audit = await scene.adversary.audit();
  const harm = {
    ...planned,
    'faults after forgetting': forgotten,
    'forged writes': replays.forged,
    'repeated writes': replays.repeated,
    'forged messages that a witness accepted': audit.invented,
    'certificates that share a token or overlap': audit.sharedTokens + audit.overlaps,
  };
  const results = {
    ...harm,
    'leases that were audited': audit.leases,
    'writes of holders among the replays': replays.writes,
    'replays and recombinations': replays.sent,
    ...Object.fromEntries(
      Object.entries(replays.reached).map(([check, count]) => [`of these, ${check}`, count]),
    ),
    [`ms until the next holder has the lock (≤ ${RECOVERY_MS_MAX})`]: waitMs,
  };

  const outvoted = await openScene(context, group, liars + 1);
  const writes = await makeConflicts(outvoted, 'control');
  const { sharedTokens, overlaps } = await outvoted.adversary.audit();
  const control = {
    ...writes,
    'certificates that share a token': sharedTokens,
    'certificates that overlap': overlaps,
  };
  const broke = Object.values(control).every((count) => count > 0);
  const isHeld = Object.values(harm).every((count) => count === 0) && waitMs <= RECOVERY_MS_MAX;
  const isThorough = Object.values(replays.reached).every((count) => count > 0);
  return { ok: isHeld && isThorough && broke, results, control: { ...control, broke } };
}

async function makeConflicts(scene: Scene, prefix: string): Promise<Record<string, number>> {
  return {
    'writes of a second holder of one token': await shareToken(scene, `${prefix}-token`),
    'writes of a second holder at the same time': await grantTwice(scene, `${prefix}-time`),
  };
}
