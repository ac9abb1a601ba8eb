/** `holdfast lock token`: prints the fencing token of a lock, for scripts that show it to a guard. */
import { parseGrant, validateGrant } from '../../model/grant.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';
import { readLocksNamed } from './list-locks.ts';

export const command = new Command('token')
  .description(`print the fencing token of a lock

  holdfast lock token nightly                                of its holder
  holdfast lock token "$grant"                               $grant is what holdfast lock take has printed

Each holder has a line, with one token. The exit code is ${EXIT.free} if the lock is free. A guard compares tokens and refuses the older
one. A command under holdfast run finds its token in HOLDFAST_TOKEN.`)
  .argument('<lock>')
  .option('--json', 'print an array: [33]')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, ...values }) => {
    const tokens = name.startsWith('{') ? [tokenIn(name)] : await tokensOf(name, values.url);
    if (values.json) print(JSON.stringify(tokens));
    else if (tokens.length === 0) printMessage(`holdfast: "${name}" is free`);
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
