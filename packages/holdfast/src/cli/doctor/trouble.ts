/** What the first screen of the console shows. */

import { systemClock } from '../../base/node/system.ts';
import type { Client } from '../../client/client.ts';
import {
  ADVICE,
  listWorkFindings,
  type Finding as SurveyFinding,
} from '../../client/survey/findings.ts';
import { survey } from '../../client/survey/survey.ts';
import { readWork, type WorkSource } from '../../client/survey/work.ts';
import { errorMessage } from '../../model/errors.ts';
import { type Finding, ok, warning } from './finding.ts';

const SHOWN_PER_KIND = 10;
const WAIT_MS = 15_000;

export async function checkTrouble({ context }: Client): Promise<Finding[]> {
  // A user may have the right to take some locks, but not to list all.
  const { findings, gaps } = await survey(context).catch((error) => ({
    findings: [],
    gaps: [`locks cannot be listed: ${errorMessage(error)}`],
  }));
  const warnings = toWarnings(findings);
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

/** Needs no engine, so it also works while the locks cannot be reached. */
export async function checkWork(database: WorkSource): Promise<Finding[]> {
  const { jobs, effects, gaps } = await readWork([database], systemClock, WAIT_MS);
  const warnings = [
    ...toWarnings(listWorkFindings([...effects, ...jobs])),
    ...gaps.map((gap) =>
      warning('work', gap, 'give --database the address and the user of your application'),
    ),
  ];
  return warnings.length > 0 ? warnings : [ok('work', 'no job or effect needs attention')];
}

function toWarnings(findings: readonly SurveyFinding[]): Finding[] {
  return Object.entries(ADVICE).flatMap(([kind, advice]) => {
    const texts = findings.filter((one) => one.kind === kind).map(({ text }) => text);
    const { length } = texts.splice(SHOWN_PER_KIND);
    return [...texts, ...(length > 0 ? [`and ${length} more`] : [])].map((text) =>
      warning(kind, text, advice),
    );
  });
}
