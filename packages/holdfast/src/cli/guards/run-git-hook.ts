/** `holdfast git-hook`: what the hook of `holdfast guard git` runs. */
import { text } from 'node:stream/consumers';
import { checkUpdates } from '../../guard/git/hook.ts';

export async function runGitHook(): Promise<number> {
  await checkUpdates(await text(process.stdin), process.env.HOLDFAST_GRANT);
  return 0;
}
