/** `holdfast break`: takes a lock from its holders. */
import { utf8 } from '../../base/bytes.ts';
import type { Client } from '../../client/client.ts';
import { releaseRequest, sendRelease } from '../../client/recipes/line/inspect.ts';
import type { Claim } from '../../engine/etcd/find-lines.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { claimJson, type ListedClaim, readLocksNamed } from './list-locks.ts';

export const command = new Command('break')
  .description(`take a lock or a leadership from its holder

  holdfast break nightly --reason 'the job hangs'
  holdfast break build --token 33 --reason 'host lost'  only this one of several holders

The former holder may work for a moment longer. Only a guard at the resource stops it for certain. If the lock is free, the exit
code is ${EXIT.free}.`)
  .argument('<lock>')
  .requiredOption('--reason <text>', 'the former holder gets it with its error (required)')
  .option('--token <n>', 'only if the holder has this token; see holdfast who')
  .option('--json', 'print the former holders')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, reason, token, ...values }) => {
    if (!reason) throw invalidArgument('give the reason with --reason TEXT');
    await using hf = await openToRead(values);
    const broken: ListedClaim[] = [];
    for (const { prefix, holders } of await readLocksNamed(hf.engine, name)) {
      for (const claim of holders) {
        if (token !== undefined && String(claim.token) !== token) continue;
        if (await breakClaim(hf, prefix, claim, reason)) broken.push(claim);
      }
    }
    if (values.json) console.log(JSON.stringify(broken.map(claimJson)));
    if (broken.length > 0) return 0;
    const holder = token === undefined ? 'no holder' : `no holder with the token ${token}`;
    console.error(`holdfast: "${name}" has ${holder}`);
    return EXIT.free;
  });

/** Returns false if the claim has ended meanwhile. */
async function breakClaim(
  { engine, identity }: Client,
  linePrefix: string,
  { createRevision }: Claim,
  reason: string,
): Promise<boolean> {
  const prefix = utf8(linePrefix);
  // A claim with a lock-delay has two keys.
  const revision = { minCreateRevision: createRevision, maxCreateRevision: createRevision };
  const { kvs } = await engine.range({ ...prefixRange(prefix), ...revision });
  const why = { reason, by: identity.holder };
  const request = releaseRequest({ namespace: '' }, prefix, kvs, why);
  const { succeeded } = await sendRelease(request, (one) => engine.txn(one));
  return succeeded && kvs.length > 0;
}
