/** Plans the faults of an import from the steps of an undisturbed one. */
import { COMMIT } from './messages.ts';

export interface Fault {
  readonly kind: 'SIGKILL' | 'SIGSTOP' | 'unnoticed SIGSTOP' | 'lost answer' | 'restart';
  readonly step: string;
}

/** Returns the faults that are possible at a step. A lost answer is last, because its commit takes effect. */
export function listFaults(step: string, hasServer: boolean): Fault[] {
  const kinds: Fault['kind'][] = ['SIGKILL', 'SIGSTOP'];
  if (hasServer && COMMIT.test(step)) kinds.push('lost answer');
  return kinds.map((kind) => ({ kind, step }));
}

/** `steps` are those of an import of one page. The faults are spread evenly over `pages`. */
export function planFaults(steps: readonly string[], pages: number, hasServer: boolean): Fault[] {
  const inPhase = (phase: string): Fault[] => {
    const found = steps.filter((step) => step.startsWith(`${phase}:`));
    if (!found.some((step) => COMMIT.test(step))) throw new Error(`"${phase}" has no commit`);
    return [
      { kind: 'unnoticed SIGSTOP', step: `${phase}: start` },
      ...found.flatMap((step) => listFaults(step, hasServer)),
    ];
  };
  // A process enters the job only after another one has lost it.
  const takeover: Fault = { kind: 'SIGSTOP', step: 'page 0: start' };
  const faults: Fault[] = [
    { kind: 'restart', step: 'page 0: commit' },
    ...inPhase('page 0'),
    ...inPhase('entry').flatMap((fault) => [takeover, fault]),
  ];
  const spread = faults.map(({ kind, step }, i) => {
    const page = Math.floor((pages * (i + 1)) / (faults.length + 1));
    return { kind, step: step.replace('page 0', `page ${page}`) };
  });
  return [...spread, ...inPhase('finish'), ...listFaults('release: start', hasServer)];
}
