/** Prints a list of jobs or effects, with advice on those that need attention. */
import { ADVICE, WORK_FINDINGS } from '../../client/survey/findings.ts';
import { type EffectReport, type JobReport } from '../../model/work.ts';
import { table } from '../locks/list-locks.ts';
import { print, printMessage } from '../output.ts';

interface Listing<T> {
  readonly noun: string;
  readonly columns: Readonly<Record<string, (report: T) => string | number | undefined>>;
  readonly isJson: boolean | undefined;
}

export function printReports<T extends JobReport | EffectReport>(
  reports: readonly T[],
  { noun, columns, isJson }: Listing<T>,
): void {
  if (reports.length >= REPORTS_MAX)
    printMessage(`holdfast: only the first ${REPORTS_MAX} ${noun} are listed`);
  if (isJson) print(JSON.stringify(reports));
  else if (reports.length === 0) print(`no ${noun}`);
  else {
    const rows = reports.map((report) =>
      Object.values(columns).map((cell) => String(cell(report) ?? '-')),
    );
    print(table([Object.keys(columns), ...rows]));
    for (const state of new Set(
      reports.map((report): (JobReport | EffectReport)['state'] => report.state),
    )) {
      const kind = WORK_FINDINGS[state];
      if (kind) print(['', `${state}: ${ADVICE[kind]}`]);
    }
  }
}

const REPORTS_MAX = 200;
