/**
 * Measures a program that acquires one lock and exits, with proper-lockfile as the baseline. Build
 * the package first.
 */
import { execFileSync } from 'node:child_process';
import { lstatSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

export interface OneLock {
  /** The median CPU time, minus the CPU time of an empty program. */
  readonly oursMs: number;
  readonly theirsMs: number;
  /** The most bytes that any run left on disk. */
  readonly leftBytes: number;
}

export function measureOneLock(scratch: string, runs: number): OneLock {
  const path = join(scratch, 'one-lock');
  const programs = [
    '',
    `const { connect } = await import('holdfast');
     const locks = await connect(${JSON.stringify(path)});
     await locks.withLock('job', () => {});
     await locks.close();`,
    `const { lock } = await import('proper-lockfile');
     await (await lock(${JSON.stringify(path)}))();`,
  ];
  const times = programs.map((): number[] => []);
  let leftBytes = 0;
  for (let run = 0; run < runs; run++) {
    for (const [i, program] of programs.entries()) times[i]!.push(processorMs(program));
    const blocks = readdirSync(path).reduce(
      (sum, name) => sum + lstatSync(join(path, name)).blocks,
      0,
    );
    leftBytes = Math.max(leftBytes, 512 * blocks);
  }
  const [bare = 0, ours = 0, theirs = 0] = times.map((all) => all.sort((a, b) => a - b)[runs >> 1]);
  return { oursMs: ours - bare, theirsMs: theirs - bare, leftBytes };
}

function processorMs(program: string): number {
  const report = `process.on('exit', () => console.log(JSON.stringify(process.cpuUsage())));`;
  const args = ['--input-type=module', '--eval', report + program];
  const { user, system } = JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' }));
  return (user + system) / 1_000;
}
