/** Calls the program `git`. */
import { spawnSync } from 'node:child_process';
import { HoldfastError } from '../../model/errors.ts';

/** Runs git in the present directory. Returns its output, or `undefined` if it has found nothing. Errors: `unavailable`. */
export function git(...args: readonly string[]): string | undefined {
  const { status, stdout, stderr, error } = spawnSync('git', args, { encoding: 'utf8' });
  if (status === 0) return stdout.trimEnd();
  if (status === 1) return undefined;
  throw new HoldfastError('unavailable', `git failed: ${error?.message ?? stderr.trim()}`);
}
