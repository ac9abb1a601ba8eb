/**
 * Runs every scenario with the real command, and checks each verdict against the measurements
 * printed with it. The check doesn't rely on the simulator's own logic for verdicts. The control
 * flips each verdict, and the same check must notice.
 */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import {
  type Figure,
  SCENARIOS,
  type VariantReport,
} from '../../../../packages/simulator/src/scenarios/index.ts';
import type { Context, Report } from '../../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';

/** What the terminal reported, by scenario. */
export type TerminalReports = ReadonlyMap<string, readonly VariantReport[]>;

async function runCommand(...args: readonly string[]): Promise<string> {
  const command = [...SOURCE_FLAGS, 'packages/holdfast/src/cli/main.ts', 'simulator', ...args];
  return (await promisify(execFile)(process.execPath, command)).stdout;
}

export async function runScenarios(): Promise<TerminalReports> {
  const scenarios: { name: string; variants: VariantReport[] }[] = JSON.parse(
    await runCommand('report', '--json'),
  );
  return new Map(scenarios.map(({ name, variants }) => [name, variants]));
}

export function missesRequirement({ required, measured }: Figure): boolean {
  const { atLeast = -Infinity, atMost = Infinity }: { atLeast?: number; atMost?: number } =
    required ?? {};
  return (
    required !== undefined &&
    !(Number.isFinite(measured) && atLeast <= measured && measured <= atMost)
  );
}

function findLies({ verdict, figures }: VariantReport, isMeantToFail: boolean): string[] {
  const lies = {
    'the verdict contradicts the measurements':
      verdict.isBroken !== figures.some(missesRequirement),
    [`the variant should be ${isMeantToFail ? 'broken' : 'OK'}`]:
      verdict.isBroken !== isMeantToFail,
    'a measurement differs from theory': figures.some(({ agrees }) => !agrees),
  };
  return Object.keys(lies).filter((lie) => lies[lie]);
}

export async function checkVerdicts(reports: TerminalReports, { log }: Context): Promise<Report> {
  const counts = { variants: 0, broken: 0, lies: 0, noticed: 0 };
  for (const { name, variants } of SCENARIOS) {
    const printed = await runCommand('run', name);
    const labels = printed.match(/(?<=^ {2})(OK|Broken)(?=\. )/gm) ?? [];
    log(`\n${printed}`);
    for (const [i, { isMeantToFail = false }] of variants.entries()) {
      const report = reports.get(name)![i]!;
      const { isBroken } = report.verdict;
      const lies = findLies(report, isMeantToFail);
      if (labels[i] !== (isBroken ? 'Broken' : 'OK')) lies.push('the text differs from the JSON');
      for (const lie of lies) log(`${name}, ${report.name}: ${lie}`);
      const flipped = { ...report, verdict: { ...report.verdict, isBroken: !isBroken } };
      counts.variants++;
      counts.broken += Number(isBroken);
      counts.lies += lies.length;
      counts.noticed += Number(findLies(flipped, !isMeantToFail).length > 0);
    }
  }
  return {
    ok: counts.lies === 0,
    results: {
      'scenarios run in the terminal': reports.size,
      'variants run in the terminal': counts.variants,
      'variants reported as broken': counts.broken,
      'wrong verdicts in the terminal': counts.lies,
    },
    control: {
      'flipped verdicts that are noticed': counts.noticed,
      broke: counts.noticed === counts.variants,
    },
  };
}
