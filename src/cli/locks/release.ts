/** `holdfast release`: releases a lock that `holdfast take` has taken. */
import { parseArgs } from 'node:util';
import { parseGrant } from '../../model/grant.ts';
import { openClient, singleArgument, URL_OPTION, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';

export const command: Command = {
  about: 'release a lock that was taken by hand',
  usage: `holdfast release: release a lock that was taken by hand

  holdfast release "$grant"                             $grant is what holdfast take has printed

  --json            print the lock and its token
${URL_USAGE}

If the lock was lost or released before, the exit code is 79. To take a lock from another holder, see holdfast break.`,
  async run(args) {
    const options = { ...URL_OPTION, json: { type: 'boolean' } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const text = singleArgument(positionals, 'holdfast release GRANT');
    await using hf = await openClient(values);
    await hf.releaseDetached(text);
    const { lock, token } = parseGrant(text);
    if (values.json) console.log(JSON.stringify({ lock, token: String(token) }));
    return 0;
  },
};
