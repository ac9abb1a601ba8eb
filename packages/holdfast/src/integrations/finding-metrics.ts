/** The findings of the console as metrics. */
import { Gauge, type Registry, type RegistryContentType } from 'prom-client';
import type { Client } from '../client/client.ts';
import { ADVICE } from '../client/survey/findings.ts';
import { survey } from '../client/survey/survey.ts';
import { invalidArgument } from '../model/errors.ts';

/** Well below the usual timeout of a scrape. */
const WAIT = '4s';

/** Each scrape reads all locks in the namespace of `hf`, so one process of an application is enough. */
export function findingMetrics(registry: Registry<RegistryContentType>, hf: Client): void {
  if (typeof registry?.registerMetric !== 'function' || !hf?.context) {
    throw invalidArgument('expected findingMetrics(registry, hf), with a registry of prom-client');
  }
  new Gauge({
    name: 'holdfast_findings',
    help: 'What needs attention, by kind. "unread" counts the parts that could not be looked at.',
    labelNames: ['kind'],
    registers: [registry as Registry],
    async collect() {
      // An outage of the engine must not fail the scrape.
      const seen = await survey(hf.context, { wait: WAIT }).catch(() => undefined);
      this.reset();
      this.set({ kind: 'unread' }, seen?.gaps.length ?? 1);
      if (!seen) return;
      for (const kind of Object.keys(ADVICE)) this.set({ kind }, 0);
      for (const { kind } of seen.findings) this.inc({ kind });
    },
  });
}
