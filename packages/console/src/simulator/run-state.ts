/**
 * The state that defines a run and how it's displayed. It's all stored in the URL, so a shared link
 * opens the same run at the same moment.
 */
import type { Fault, Setup } from '../../../simulator/src/world/setup.ts';
import { findSystem, findVariant, OPENING } from './systems.ts';

export interface RunState {
  readonly scenario: string;
  readonly variant: string;
  readonly members: number;
  readonly isGuarded: boolean;
  readonly seed: number;
  /** The faults that the reader has injected. */
  readonly faults: readonly Fault[];
  /** The members that the reader has selected as targets for the next fault. */
  readonly selected: readonly number[];
  /** How much time the diagram shows at once; 0 lets the page decide. */
  readonly spanMs: number;
}

const MEMBERS = 5;
const FAULTS_MAX = 50;

/**
 * Makes a state valid. It replaces an unknown scenario, variant, or group size, and drops the
 * faults and selections of members that don't exist.
 */
export function correct(state: RunState): RunState {
  const { name, sizes } = findVariant(state.scenario, state.variant);
  const members = sizes.includes(state.members)
    ? state.members
    : (sizes.find((size) => size >= MEMBERS) ?? sizes.at(-1)!);
  const faults = state.faults.filter((fault) => !('member' in fault) || fault.member < members);
  const selected = state.selected.filter((member) => member < members);
  const scenario = findSystem(state.scenario).name;
  return { ...state, scenario, variant: name, members, faults, selected };
}

export function formatRun(state: RunState, atMs: number | undefined): string {
  const { isGuarded, faults, selected, spanMs, scenario, variant, members, seed } = state;
  const query = new URLSearchParams({ scenario, variant, members: `${members}`, seed: `${seed}` });
  if (!isGuarded) query.set('guard', 'no');
  if (spanMs > 0) query.set('span', `${spanMs}`);
  if (faults.length > 0) query.set('faults', JSON.stringify(faults));
  if (selected.length > 0) query.set('selected', selected.join());
  if (atMs !== undefined) query.set('at', `${+atMs.toFixed(3)}`);
  return `#/run?${query}`;
}

export function parseRun(query: URLSearchParams): { state: RunState; atMs: number | undefined } {
  const number = (name: string, instead: number): number => {
    const value = Number(query.get(name) ?? instead);
    return Number.isFinite(value) && value >= 0 ? value : instead;
  };
  const state = correct({
    scenario: query.get('scenario') ?? OPENING.name,
    variant: query.get('variant') ?? '',
    members: number('members', MEMBERS),
    isGuarded: query.get('guard') !== 'no',
    seed: Math.floor(number('seed', 1)),
    faults: parseFaults(query.get('faults') ?? '[]'),
    selected: (query.get('selected')?.split(',') ?? []).map(Number).filter(Number.isInteger),
    spanMs: number('span', 0),
  });
  return { state, atMs: query.has('at') ? number('at', 0) : undefined };
}

function parseFaults(text: string): Fault[] {
  try {
    const faults = JSON.parse(text) as unknown[];
    return faults.slice(0, FAULTS_MAX).filter(isFault);
  } catch {
    return [];
  }
}

const FAULT_TYPES: readonly unknown[] = ['crash', 'restart', 'pause', 'delay', 'partition'];

function isFault(value: unknown): value is Fault {
  const { type, atMs, member = 0, forMs = 0, groups = [] } = value as Record<string, unknown>;
  const numbers = [atMs, member, forMs, groups].flat(3);
  const isPartition = type === 'partition';
  return (
    FAULT_TYPES.includes(type) &&
    numbers.every((number) => Number.isFinite(number) && Number(number) >= 0) &&
    (isPartition ? Array.isArray(groups) && groups.every(Array.isArray) : Number.isInteger(member))
  );
}

export function setupOf({ scenario, variant, faults, ...options }: RunState): Setup {
  const setup = findVariant(scenario, variant).setup(options);
  return { ...setup, faults: [...(setup.faults ?? []), ...faults] };
}
