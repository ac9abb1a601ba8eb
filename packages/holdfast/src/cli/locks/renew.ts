/** `holdfast lock renew`: extends the time of a lock that `holdfast lock take` has taken. */
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { print } from '../output.ts';

export const command = new Command('renew')
  .description(`extend the time of a lock that was taken by hand

  holdfast lock renew "$grant"                               $grant is what holdfast lock take has printed

The lock stays taken for its whole time from now on. If it was lost, the exit code is 79.`)
  .argument('<grant>')
  .option('--json', 'print the new time in ms: {"ttlMs":600000}')
  .option(...URL_OPTION)
  .handle(async ({ grant: text, ...values }) => {
    await using hf = await openClient(values);
    const ttlMs = await hf.renewDetached(text);
    if (values.json) print(JSON.stringify({ ttlMs }));
    return 0;
  });
