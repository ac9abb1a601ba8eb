/** `holdfast lock release`: releases a lock that `holdfast lock take` has taken. */
import { parseGrant } from '../../model/grant.ts';
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { print } from '../output.ts';

export const command = new Command('release')
  .description(`release a lock that was taken by hand

  holdfast lock release "$grant"                             $grant is what holdfast lock take has printed

If the lock was lost or released before, the exit code is 79. To take a lock from another holder, see holdfast lock break.`)
  .argument('<grant>')
  .option('--json', 'print the lock and its token')
  .option(...URL_OPTION)
  .handle(async ({ grant: text, ...values }) => {
    await using hf = await openClient(values);
    await hf.releaseDetached(text);
    const { lock, token } = parseGrant(text);
    if (values.json) print(JSON.stringify({ lock, token }));
    return 0;
  });
