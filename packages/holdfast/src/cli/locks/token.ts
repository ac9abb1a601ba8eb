/**
 * `holdfast lock token`: prints a lock's fencing token, so that a script can pass it to a guard.
 */
import { parseGrant, validateGrant } from '../../model/grant.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';
import { readLocksNamed } from './list-locks.ts';

export const command = new Command('token')
  .description(`Print a lock's fencing token

  holdfast lock token nightly    # the current holder's token
  holdfast lock token "$grant"   # $grant is the output of holdfast lock take

Guards compare fencing tokens to reject writes from older holders. This command prints one line per holder, and exits with
${EXIT.free} if the lock isn't held. Inside holdfast run, you can read HOLDFAST_TOKEN instead.`)
  .argument('<lock>')
  .option('--json', 'Output JSON, such as [33]')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, ...values }) => {
    const tokens = name.startsWith('{') ? [tokenIn(name)] : await tokensOf(name, values.url);
    if (values.json) print(JSON.stringify(tokens));
    else if (tokens.length === 0) printMessage(`holdfast: "${name}" is free.`);
    else print(tokens.map(String));
    return tokens.length === 0 ? EXIT.free : 0;
  });

function tokenIn(grant: string): Token {
  return parseToken(validateGrant(parseGrant(grant)).token);
}

async function tokensOf(name: string, url: string | undefined): Promise<Token[]> {
  await using locks = await openToRead({ url });
  const queues = await readLocksNamed(locks, name);
  return queues.flatMap(({ holders }) => holders.map((lockRequest) => lockRequest.token));
}
