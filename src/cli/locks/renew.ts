/** `holdfast renew`: extends the time of a lock that `holdfast take` has taken. */
import { parseArgs } from 'node:util';
import { openClient, singleArgument, URL_OPTION, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';

export const command: Command = {
  about: 'extend the time of a lock that was taken by hand',
  usage: `holdfast renew: extend the time of a lock that was taken by hand

  holdfast renew "$grant"                               $grant is what holdfast take has printed

  --json            print the new time in ms: {"ttlMs":600000}
${URL_USAGE}

The lock stays taken for its whole time from now on. If it was lost, the exit code is 79.`,
  async run(args) {
    const options = { ...URL_OPTION, json: { type: 'boolean' } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const text = singleArgument(positionals, 'holdfast renew GRANT');
    await using hf = await openClient(values);
    const ttlMs = await hf.renewDetached(text);
    if (values.json) console.log(JSON.stringify({ ttlMs }));
    return 0;
  },
};
