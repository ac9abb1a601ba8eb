/** The findings of the console as metrics. */
import { Gauge, type Registry, type RegistryContentType } from 'prom-client';
import type { Client } from '../client/client.ts';
import { ADVICE } from '../client/survey/findings.ts';
import { survey } from '../client/survey/survey.ts';
import { checkGuards, type WorkSource } from '../client/survey/work.ts';
import { invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';

/** Well below the usual timeout of a scrape. */
const WAIT_MS = 4_000;

export interface FindingMetricsOptions {
  /** The database guards whose jobs and effects are counted. */
  readonly guards?: readonly WorkSource[] | undefined;
}

/** Each scrape reads all locks in the namespace of `hf`, so one process of an application is enough. */
export function findingMetrics(
  registry: Registry<RegistryContentType>,
  hf: Client,
  options: FindingMetricsOptions = {},
): void {
  if (typeof registry?.registerMetric !== 'function' || !hf?.context) {
    throw invalidArgument('expected findingMetrics(registry, hf), with a registry of prom-client');
  }
  checkOptions(options, { guards: true });
  const guards = checkGuards(options.guards);
  new Gauge({
    name: 'holdfast_findings',
    help: 'What needs attention, by kind. "unread" counts the parts that could not be looked at.',
    labelNames: ['kind'],
    registers: [registry as Registry],
    async collect() {
      // An outage of the engine must not fail the scrape.
      const seen = await survey(hf.context, { waitMs: WAIT_MS, guards }).catch(() => undefined);
      this.reset();
      this.set({ kind: 'unread' }, seen?.gaps.length ?? 1);
      if (!seen) return;
      for (const kind of Object.keys(ADVICE)) this.set({ kind }, 0);
      for (const { kind } of seen.findings) this.inc({ kind });
    },
  });
}
