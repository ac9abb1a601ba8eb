/** Reads a person's decision on an effect in doubt, for the console and the command. */

import { invalidArgument } from '../../model/errors.ts';
import type { EffectResolution } from '../../model/work.ts';

/** Errors: `invalid-argument`. No error quotes the input, because an answer can be a secret. */
export async function parseResolution(
  decision: string | null,
  readAnswer: () => Promise<string>,
): Promise<EffectResolution> {
  if (decision === 'call-again' || decision === 'abandon') return decision;
  if (decision !== 'answer') throw invalidArgument('the decision is answer, call-again or abandon');
  const json = await readAnswer();
  try {
    return { answer: JSON.parse(json) };
  } catch {
    throw invalidArgument('expected the answer as JSON, such as {"id":"a1"} or null');
  }
}
