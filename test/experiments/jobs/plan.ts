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

/** The steps of an import of one page. */
export interface JobSteps {
  /** The steps of a process that begins the job. */
  readonly first: readonly string[];
  /** The steps of a process that takes it over. */
  readonly later: readonly string[];
}

/** Returns the faults in their order, spread over `pages`. */
export function planFaults({ first, later }: JobSteps, pages: number, hasServer: boolean): Fault[] {
  const atEach = (steps: readonly string[]) => steps.flatMap((step) => listFaults(step, hasServer));
  const unnoticed = (phase: string): Fault => ({
    kind: 'unnoticed SIGSTOP',
    step: `${phase}: start`,
  });
  // A process enters the job only after another one has lost it.
  const takeover: Fault = { kind: 'SIGSTOP', step: 'page 0: start' };
  const entries = atEach(inPhase(later, 'entry')).flatMap((fault) =>
    fault.kind === 'lost answer' ? [fault, takeover] : [fault],
  );
  // The job is done after its last commit, so a later fault has no successor to strike, except at the release.
  const finish = inPhase(later, 'finish');
  const faults: Fault[] = [
    ...atEach(inPhase(first, 'entry').filter((step) => !later.includes(step))),
    unnoticed('page 0'),
    ...atEach(inPhase(later, 'page 0')),
    { kind: 'restart', step: 'page 0: commit' },
    takeover,
    unnoticed('entry'),
    takeover,
    ...entries,
    unnoticed('finish'),
    ...atEach([...finish.slice(0, finish.indexOf('finish: commit') + 1), 'release: start']),
  ];
  return faults.map(({ kind, step }, i) => {
    const page = Math.floor((pages * i) / faults.length);
    return { kind, step: step.replace('page 0', `page ${page}`) };
  });
}

function inPhase(steps: readonly string[], phase: string): string[] {
  if (!steps.includes(`${phase}: commit`)) throw new Error(`"${phase}" has no commit`);
  return steps.filter((step) => step.startsWith(`${phase}:`));
}
