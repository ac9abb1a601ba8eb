/** What the first screen of the console shows. */
import type { Client } from '../../client/client.ts';
import { ADVICE } from '../../client/survey/findings.ts';
import { survey } from '../../client/survey/survey.ts';
import { errorMessage } from '../../model/errors.ts';
import { type Finding, ok, warning } from './finding.ts';

const SHOWN_PER_KIND = 10;

export async function checkTrouble({ context }: Client): Promise<Finding[]> {
  // A user may have the right to take some locks, but not to list all.
  const { findings, gaps } = await survey(context).catch((error) => ({
    findings: [],
    gaps: [`locks cannot be listed: ${errorMessage(error)}`],
  }));
  const warnings = Object.entries(ADVICE).flatMap(([kind, advice]) => {
    const texts = findings.filter((one) => one.kind === kind).map(({ text }) => text);
    const { length } = texts.splice(SHOWN_PER_KIND);
    return [...texts, ...(length > 0 ? [`and ${length} more`] : [])].map((text) =>
      warning(kind, text, advice),
    );
  });
  warnings.push(
    ...gaps.map((gap) =>
      warning('activity', gap, 'name the namespace of your application with --namespace'),
    ),
  );
  if (warnings.length > 0) return warnings;
  const scope = context.namespace
    ? ` in ${context.namespace}`
    : '; if your clients have a namespace, add --namespace';
  return [ok('activity', `no lock or schedule needs attention${scope}`)];
}
