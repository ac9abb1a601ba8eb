/**
 * Attacks real witness processes and guards. The adversary controls the backend, the network, and
 * the keys to 1 of 4 (or 2 of 7) witnesses. Forged and replayed writes must be rejected,
 * certificates must never conflict, and an honest holder must get the lock soon after the attack.
 * `witnesses/metadata.ts` does the same for the metadata sequencer.
 *
 * Control: with one more witness key, the same attacks produce two holders that can both write.
 *
 * `--only TEXT` runs only the parts whose names contain TEXT.
 */

import { within } from '#support/waiting.ts';
import type { Context, Experiment, Report, Results } from '../../../../../scripts/experiment.ts';
import { attackAdmission } from './witnesses/admission.ts';
import { attackMetadata } from './witnesses/metadata.ts';

const PARTS: Readonly<Record<string, (context: Context) => Promise<Report>>> = {
  '1 of 4, list': (context) => attackAdmission(context, 1, false),
  '1 of 4, threshold': (context) => attackAdmission(context, 1, true),
  '2 of 7, list': (context) => attackAdmission(context, 2, false),
  '2 of 7, threshold': (context) => attackAdmission(context, 2, true),
  '1 of 4, metadata': (context) => attackMetadata(context, 1),
  '2 of 7, metadata': (context) => attackMetadata(context, 2),
};

export const experiment: Experiment = {
  about:
    'forgeries fail despite a malicious backend, sequencer, network, and f of 3f + 1 witnesses',
  async run(context) {
    const reports: (readonly [string, Report])[] = [];
    for (const [name, attack] of Object.entries(PARTS)) {
      if (!name.includes(`${context.options.only ?? ''}`)) continue;
      const report = await within(attack(context), name, context.long ? 900_000 : 180_000);
      context.log(`${name}: ${report.ok ? 'held' : 'failed'}`);
      reports.push([name, report]);
    }
    const merge = (side: 'results' | 'control'): Results =>
      Object.fromEntries(
        reports.flatMap(([name, report]) =>
          Object.entries(report[side]).map(([what, value]) => [`${name}: ${what}`, value]),
        ),
      );
    const broke = reports.length > 0 && reports.every(([, { control }]) => control.broke);
    return {
      ok: broke && reports.every(([, { ok }]) => ok),
      results: merge('results'),
      control: { ...merge('control'), broke },
    };
  },
};
