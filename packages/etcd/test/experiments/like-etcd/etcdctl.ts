/**
 * Runs every single-node `etcdctl` command against a real etcd and our server, in the same order.
 * The output must match, ignoring IDs, sizes, times, and versions. Any other difference must be
 * listed in docs/reference/etcd.md with a reason.
 *
 * Control: a server that omits previous values must produce different output.
 */
import { readFileSync } from 'node:fs';
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { startEtcd } from '../../../../../test/support/servers/etcd.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import { openMemoryKv } from '../../../src/kv/memory/kv.ts';
import { serve } from '../../../src/server/serve.ts';
import { EtcdctlClient } from './etcdctl/client.ts';
import { STEPS, type Step } from './etcdctl/steps.ts';
import { withoutPrevKv } from './etcdctl/without-prev-kv.ts';

export const experiment: Experiment = {
  about:
    'etcdctl gets the same results from our server and etcd, apart from documented differences',
  needs: { etcd: 'etcd-server', etcdctl: 'etcd-client' },
  run,
};

interface Difference {
  readonly command: string;
  readonly etcd: string;
  readonly ours: string;
}

async function run(context: Context): Promise<Report> {
  const steps = STEPS.filter((step) => context.long || !step.long);
  const differences = await compare(context, steps, (kv) => kv);
  const explained = explanations();
  const unexplained = differences.filter(({ command }) => !explained.has(command));
  for (const { command, etcd, ours } of differences) {
    const known = explained.has(command) ? ' (explained)' : '';
    context.log(`etcdctl ${command}${known}\n  etcd: ${indent(etcd)}\n  ours: ${indent(ours)}`);
  }
  const mutant = await compare(context, steps.slice(0, 12), withoutPrevKv);
  return {
    ok: unexplained.length === 0 && mutant.length > 0,
    results: {
      commands: steps.length,
      'answers equal': steps.length - differences.length,
      'answers that differ, explained': differences.length - unexplained.length,
      'answers that differ, unexplained': unexplained.length,
    },
    control: { 'answers that differ when previous values are omitted': mutant.length },
  };
}

async function compare(
  context: Context,
  steps: readonly Step[],
  mutate: (kv: Kv) => Kv,
): Promise<Difference[]> {
  const etcd = await startEtcd();
  context.cleanup(() => etcd.stop());
  const kv = await openMemoryKv({ retainRevisions: 0 });
  const server = await serve({ kv: mutate(kv), listen: { port: 0 }, name: 'm0' });
  context.cleanup(async () => {
    await server.close();
    await kv.close();
  });
  const reference = new EtcdctlClient(etcd.url, context.scratch, 'etcd');
  const own = new EtcdctlClient(server.url, context.scratch, 'own');
  const differences: Difference[] = [];
  for (const step of steps) {
    const [a, b] = await Promise.all([reference.run(step), own.run(step)]);
    if (a !== b) differences.push({ command: step.args.join(' '), etcd: a, ours: b });
  }
  return differences;
}

/** Returns the commands in the first column of the table of differences. */
function explanations(): Set<string> {
  const path = new URL('../../../../../docs/reference/etcd.md', import.meta.url);
  const rows = readFileSync(path, 'utf8').matchAll(/^\| `etcdctl ([^`]+)` \|/gm);
  return new Set([...rows].map(([, command]) => command!));
}

function indent(text: string): string {
  return text.slice(0, 600).replaceAll('\n', '\n        ');
}
