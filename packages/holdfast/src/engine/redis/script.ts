/** Runs the script in `lua/` on a link. */
import { createHash } from 'node:crypto';
import { errorMessage, HoldfastError } from '../../model/errors.ts';
import type { Link } from './link.ts';
import { SOURCES } from './lua/gen/sources.ts';

const SCRIPT = Object.values(SOURCES).join('\n');
const SHA = createHash('sha1').update(SCRIPT).digest('hex');
const REPLICATION_MS_MAX = 500;

/**
 * Runs the script with `words`, which are its two keys and its arguments. Returns JSON, or the token of a short batch,
 * once `replicas` replicas have the changes. If too few confirm, the error is returned, because a thrown error would
 * end a healthy connection.
 */
export async function runScript(
  link: Link,
  words: readonly string[],
  replicas: number,
): Promise<string | number | HoldfastError> {
  let answer: unknown;
  try {
    answer = await link.send(['evalsha', SHA, '2', ...words]);
  } catch (error) {
    if (!errorMessage(error).startsWith('NOSCRIPT')) throw error;
    answer = await link.send(['EVAL', SCRIPT, '2', ...words]);
  }
  const copies = replicas && (await link.send(['WAIT', `${replicas}`, `${REPLICATION_MS_MAX}`]));
  if (Number(copies) >= replicas) return answer as string | number;
  const text = `only ${copies} of ${replicas} replicas of Redis have confirmed in time`;
  return new HoldfastError('unavailable', text, { outcome: 'unknown' });
}
