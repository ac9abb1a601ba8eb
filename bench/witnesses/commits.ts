/**
 * Alternates single-file commits between a small and a large tree, using four witness processes and
 * a sequencer on the directory backend.
 */

import { filesLine } from '#support/metadata.ts';
import { startWitnesses, type WitnessProcesses } from '#support/servers/witnesses.ts';
import { fileKey, hashContent } from '../../packages/byzantine/src/metadata/commit.ts';
import { guardMetadata } from '../../packages/byzantine/src/metadata/guard.ts';
import { LogSequencer } from '../../packages/byzantine/src/metadata/sequencer.ts';
import { type Update, update } from '../../packages/byzantine/src/metadata/trie.ts';
import { generateSecretKey, parseSecretKey } from '../../packages/byzantine/src/note.ts';
import { applyPlan } from '../../packages/byzantine/src/signer-store.ts';
import { LIMITS } from '../../packages/holdfast/src/backend/contract.ts';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import type { Context } from '../../scripts/experiment.ts';
import { quantile } from '../../test/experiments/support/child.ts';

export async function measureCommits(
  context: Context,
): Promise<{ smallMs: number; largeMs: number; startMs: number }> {
  const trees = [makeTree(1_000), makeTree(100_000)] as const;
  await using group = await startWitnesses({
    lines: (own) => trees.map(({ key, leaves }) => filesLine(key, own, update(null, leaves))),
  });
  const large = await openTree(context, group, trees[1]);
  const small = await openTree(context, group, trees[0]);
  const rounds = context.options.quick ? 30 : 150;
  for (let i = 0; i < rounds; i++) {
    for (const { guard, samples } of [small, large]) {
      await guard.withLock(`orders/${i}`, async (files) =>
        samples.push(await time(() => files.record(`${i}.json`, 'paid'))),
      );
    }
  }
  const median = ({ samples }: typeof small) => quantile(samples.slice(rounds / 3), 0.5);
  return { smallMs: median(small), largeMs: median(large), startMs: large.startMs };
}

function makeTree(length: number) {
  const content = hashContent('unpaid');
  const leaves = Array.from({ length }, (_, i): Update => [fileKey(`${i}.json`), content]);
  return { leaves, key: parseSecretKey(generateSecretKey(`files-${length}`)) };
}

/** Opens a log that already has its files at commit 0, as a successor log does. */
async function openTree(
  { scratch, cleanup }: Context,
  group: WitnessProcesses,
  { key, leaves }: ReturnType<typeof makeTree>,
) {
  const locks = await connect(`${scratch}/${key.name}`, { ttl: '60s' });
  cleanup(() => locks.close());
  const witnesses = group.open('alice');
  const sequencer = new LogSequencer(locks, witnesses, key);
  const { epoch } = await locks.backend.status();
  for (let at = 0; at < leaves.length; at += LIMITS.items) {
    const changes = leaves.slice(at, at + LIMITS.items).map((leaf) => sequencer.toChange(leaf));
    await applyPlan(locks, { expect: [], changes }, epoch);
  }
  const startMs = await time(() => sequencer.load());
  // The first commit waits until the sequencer has sent the leaves to the witnesses.
  const guard = await guardMetadata(sequencer, { locks, witnesses, log: key.name });
  await guard.withLock('orders/first', () => {}, { waitTimeout: '5m' });
  return {
    startMs,
    samples: [] as number[],
    guard,
  };
}

async function time(callback: () => Promise<unknown>): Promise<number> {
  const startMs = systemClock.now();
  await callback();
  return systemClock.now() - startMs;
}
