/**
 * Recommends a way to coordinate by running every lock algorithm in the user's situation.
 * Algorithms are ranked first by whether they're safe and designed for the situation's faults, then
 * by whether they recover from a fault, and finally by cost.
 */
import { CATALOG, canRunWith, findAlgorithm, type KnownAlgorithm } from '../catalog.ts';
import { formatFigure } from '../scenarios/format.ts';
import type { Cost } from '../theory/costs.ts';
import { type Damage, measureEntry, runWithFaults } from './measure.ts';
import { makePlan, type Plan } from './plan.ts';
import { needsThirdMember, type Situation, type Trouble } from './situation.ts';

export { type Damage, RUNS, runWithFaults } from './measure.ts';
export {
  LOADS,
  MEDIA,
  MEMBERS_MAX,
  RESOURCES,
  type Situation,
  TROUBLES,
  type Trouble,
  USUAL,
} from './situation.ts';

export interface Option extends Damage {
  readonly name: string;
  /**
   * The predicted cost of one acquisition. Theory doesn't cover every load, and it only predicts
   * waits for point-to-point links.
   */
  readonly theory: Partial<Cost>;
  readonly measured: Cost;
  /** Why this algorithm is or isn't a good choice. */
  readonly reason: string;
  /**
   * The faults in this situation that the algorithm isn't designed for, even if it survived the
   * runs.
   */
  readonly untolerated: readonly Trouble[];
}

export interface Advice {
  /**
   * Caveats, such as how the simulation differs from the situation, or that no algorithm solves it.
   */
  readonly notes: readonly string[];
  /** The algorithms, ranked from best to worst. */
  readonly options: readonly Option[];
  readonly plan: Plan;
}

type Candidate = Omit<Option, 'reason'>;

const SIMULATED_MEMBERS_MAX = 64;

export function advise(situation: Situation): Advice {
  const members = needsThirdMember(situation)
    ? 3
    : Math.min(situation.members, SIMULATED_MEMBERS_MAX);
  const options = rankAlgorithms({ ...situation, members });
  const best = options[0]!;
  const winner = { ...findAlgorithm(best.name), waitMs: best.measured.delayMs };
  return { notes: notesFor(situation, !failure(best)), options, plan: makePlan(situation, winner) };
}

function rankAlgorithms(situation: Situation): Option[] {
  const candidates = CATALOG.filter(
    (entry) => entry.purpose === 'lock' && canRunWith(entry, situation.members),
  ).map((entry) => examine(entry, situation));
  const sound = candidates.filter((candidate) => !failure(candidate));
  const score = costOf(sound.length > 0 ? sound : candidates, situation);
  candidates.sort(
    (a, b) =>
      a.untolerated.length - b.untolerated.length ||
      Math.sign(a.unsafe) - Math.sign(b.unsafe) ||
      a.stuck - b.stuck ||
      a.halted - b.halted ||
      score(a) - score(b),
  );
  return candidates.map((candidate, i) => {
    const verdict =
      failure(candidate) ??
      (i === 0 ? praise(candidate) : compare(candidate, candidates[0]!, situation));
    return { ...candidate, reason: verdict + explainExcess(candidate) };
  });
}

function explainExcess({ name, theory, measured }: Candidate): string {
  const isAbove = measured.messages > 1.1 * (theory.messages ?? measured.messages);
  return isAbove && findAlgorithm(name).hasDeadline
    ? '; theory ignores its renewals and retries'
    : '';
}

function examine(entry: KnownAlgorithm, situation: Situation): Candidate {
  const { members, delayMs, load, medium } = situation;
  const form = entry.costs[load]?.({ members, delayMs, writeMs: 0 });
  const { delayMs: waitMs, ...traffic } = form ?? {};
  return {
    name: entry.name,
    theory: { ...traffic, ...(medium === 'links' && waitMs !== undefined && { delayMs: waitMs }) },
    measured: measureEntry(entry, situation),
    untolerated: situation.troubles.filter((trouble) => !tolerates(entry, trouble, situation)),
    ...runWithFaults(entry, situation),
  };
}

function tolerates(entry: KnownAlgorithm, trouble: Trouble, { checksTokens }: Situation): boolean {
  if (trouble === 'pause' && entry.hasDeadline && !checksTokens) return false;
  return entry.tolerates.includes(
    trouble === 'loss' ? 'lost' : trouble === 'leave' ? 'crash' : trouble,
  );
}

/**
 * Returns a scoring function, where lower is better. It adds a candidate's wait and its traffic,
 * each measured relative to the best candidate's.
 */
function costOf(
  candidates: readonly Candidate[],
  { medium }: Situation,
): (candidate: Candidate) => number {
  const sent = sentOn(medium);
  const least = (name: keyof Cost): number =>
    Math.min(...candidates.map(({ measured }) => measured[name]));
  const [leastMs, leastSent] = [least('delayMs'), least(sent)];
  return ({ measured }) => measured.delayMs / leastMs + measured[sent] / leastSent;
}

function failure({ runs, unsafe, stuck, halted, untolerated }: Candidate): string | undefined {
  if (unsafe) return `unsafe: the resource accepted a stale write in ${unsafe} of ${runs} runs`;
  if (stuck)
    return `members were still stuck long after the last fault in ${stuck} of ${runs} runs`;
  if (halted) return `the majority was blocked during a partition in ${halted} of ${runs} runs`;
  return untolerated.length > 0 ? `not designed for: ${untolerated.join(', ')}` : undefined;
}

function praise({ runs }: Candidate): string {
  return `no stale writes or stuck members in ${runs} runs, at the lowest cost`;
}

/** Describes the ways in which a candidate costs more than the best one. */
function compare(
  { measured }: Candidate,
  { measured: best }: Candidate,
  { medium }: Situation,
): string {
  const sent = sentOn(medium);
  const parts: string[] = [];
  const add = (name: keyof Cost, write: (value: number) => string): void => {
    if (measured[name] <= 1.05 * best[name]) return;
    parts.push(
      `${write(measured[name])} instead of ${formatFigure(best[name], name === 'delayMs' ? 'ms' : 'count')}`,
    );
  };
  add('delayMs', (value) => `waits ${formatFigure(value, 'ms')}`);
  add(sent, (value) => `needs ${formatFigure(value, 'count')} ${sent}`);
  return parts.join(', and ') || 'costs about the same';
}

/**
 * Returns the measure of traffic that matters on a medium. A radio broadcast only costs one
 * transmission.
 */
function sentOn(medium: Situation['medium']): 'messages' | 'transmissions' {
  return medium === 'radio' ? 'transmissions' : 'messages';
}

function notesFor(situation: Situation, isSolved: boolean): string[] {
  const notes: string[] = [];
  if (!isSolved) notes.push('No algorithm stays both safe and available under these faults.');
  if (needsThirdMember(situation)) {
    notes.push("Two members can't break a tie, so the simulation adds a third.");
  }
  if (situation.members > SIMULATED_MEMBERS_MAX)
    notes.push(`Costs were measured with ${SIMULATED_MEMBERS_MAX} members.`);
  if (situation.liars > 0)
    notes.push(
      "None of these algorithms tolerates Byzantine members, and the simulation doesn't include any.",
    );
  return notes;
}
