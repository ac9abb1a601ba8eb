/** Runs the script in `lua/` on a link. */
import { createHash } from 'node:crypto';
import { errorMessage, HoldfastError } from '../../model/errors.ts';
import type { Link } from './link.ts';
import { SOURCES } from './lua/gen/sources.ts';

const WITH_INFO = buildScript(true);
const WITHOUT_INFO = buildScript(false);
const REPLICATION_MS_MAX = 500;

function buildScript(callsInfo: boolean): { source: string; sha: string } {
  const source = [`local CALLS_INFO = ${callsInfo}`, ...Object.values(SOURCES)].join('\n');
  return { source, sha: createHash('sha1').update(source).digest('hex') };
}

/**
 * Runs the script with `words` (its two keys followed by its arguments), and waits for `replicas`
 * replicas to confirm. Returns JSON, or a token if the batch took the fast path. If too few
 * replicas confirm, the error is returned instead of thrown, because throwing would close a healthy
 * connection.
 */
export async function runScript(
  link: Link,
  words: readonly string[],
  { replicas, callsInfo }: { readonly replicas: number; readonly callsInfo: boolean },
): Promise<string | number | HoldfastError> {
  const { source, sha } = callsInfo ? WITH_INFO : WITHOUT_INFO;
  let response: unknown;
  try {
    response = await link.send(['evalsha', sha, '2', ...words]);
  } catch (error) {
    if (!errorMessage(error).startsWith('NOSCRIPT')) throw error;
    response = await link.send(['EVAL', source, '2', ...words]);
  }
  const copies = replicas && (await link.send(['WAIT', `${replicas}`, `${REPLICATION_MS_MAX}`]));
  if (Number(copies) >= replicas) return response as string | number;
  const text = `Only ${copies} of ${replicas} Redis replicas confirmed the change before the timeout.`;
  return new HoldfastError('unavailable', text, { outcome: 'unknown' });
}
