/** The captions that narrate a run, and what a narrator gets to work with. */
import type { MemberPeriod, Picture, Write } from './picture.ts';
import type { Scene } from './scenes.ts';

/**
 * How long each kind of sentence stays up. When several fall at the same time, the kind that's
 * listed last wins.
 */
export const READ_MS = {
  routine: 1_400,
  change: 1_800,
  healthy: 2_400,
  fault: 2_200,
  late: 2_200,
  rejected: 4_000,
  harm: 4_000,
};

export interface Sentence {
  readonly atMs: number;
  readonly tone: keyof typeof READ_MS;
  readonly text: string;
  readonly readMs: number;
  /** The stale write that the sentence is about. */
  readonly write?: Write;
}

export type Draft = Omit<Sentence, 'readMs'>;

export interface Run extends Picture {
  readonly scene: Scene;
  readonly holds: readonly MemberPeriod[];
  name(member: number): string;
}
