/** `holdfast witness`: sets up and runs witnesses, which sign leases and checkpoints unless they contradict earlier ones. */

import { Command, print, printDocument, repeated, wholeNumber } from 'holdfast/internal';
import { REPLACEMENT_WAIT_MS } from '../admission/rules.ts';
import { runWitnesses } from './run.ts';
import { command as sequencer } from './sequencer.ts';
import { createStore, saveKey, saveShares, writeTrial } from './setup.ts';
import { command as verify } from './verify.ts';

export const command = new Command(
  'witness',
).description(`keep locks and file metadata safe while some servers lie

  holdfast witness trial ./trial`);

command
  .verb(
    'trial',
    'write four local witnesses, the key of a holder and a policy into a new directory',
  )
  .argument('<directory>')
  .option('--port <port>', 'the first of four ports', wholeNumber(1, 65_532), 8431 as number)
  .handle(async ({ directory, port }) => {
    const { stores, policy, key } = await writeTrial(directory, port);
    printDocument(`Start the witnesses:
  holdfast witness run ${stores.map(quote).join(' ')} --policy ${quote(policy)}
Use them in a program:
  await openWitnesses(${JSON.stringify(policy)}, { key: ${JSON.stringify(key)} })
This is only a trial: real witnesses need separate machines.`);
    return 0;
  });

command
  .verb(
    'create',
    `make a witness in an empty directory, and print its line for the policy

  holdfast witness create ./witness --name one --url https://one.example:8431 --founder

The directory stores its key and what it has signed. Never copy it, and never restore it from a backup: a witness that
forgets may sign twice. Unless it is a founder, it signs no lease for ${REPLACEMENT_WAIT_MS / 1_000} s after its first start.`,
  )
  .argument('<directory>')
  .requiredOption('--name <name>', 'the name in its signatures (required)')
  .requiredOption('--url <url>', 'its address for holders (required)')
  .option('--founder', 'the group is new; never use this for a witness that replaces another')
  .handle(async ({ directory, name, url, founder }) =>
    succeedWith(await createStore(directory, { name, url, isFounder: founder })),
  );

command
  .verb(
    'key',
    `save a new secret key for a holder or a log, and print its public key for the policy

  holdfast witness key bob.key --name bob`,
  )
  .argument('<file>')
  .requiredOption('--name <name>', 'the name of the holder or log (required)')
  .handle(async ({ file, name }) => succeedWith(await saveKey(file, name)));

command
  .verb(
    'run',
    `run a witness, or several for a trial

  holdfast witness run ./witness --policy witnesses.policy --cert one.crt --key one.key

It reads the policy once, so restart it after a change.`,
  )
  .argument('<directories...>')
  .requiredOption('--policy <file>', 'the witnesses, holders and logs (required)')
  .option('--share <file>', 'its share of the threshold key', repeated)
  .option('--listen <host:port>', 'its address (default: that of its URL in the policy)', repeated)
  .option('--cert <file>', 'use TLS with this certificate')
  .option('--key <file>', 'the key of the certificate')
  .handle(runWitnesses);

command
  .verb(
    'deal',
    `make a threshold key, with which certificates have one signature instead of a list

  holdfast witness deal witnesses.policy --save ./shares

Prints its line for the policy, and saves a share for each witness. Copy each share to its witness only, then delete
the directory: enough of them can forge any certificate.`,
  )
  .argument('<policy>')
  .requiredOption('--save <dir>', 'a new directory for the shares (required)')
  .handle(async ({ policy, save }) => succeedWith(await saveShares(policy, save)));

command.addCommand(sequencer).addCommand(verify);

function succeedWith(line: string): number {
  print(line);
  return 0;
}

function quote(path: string): string {
  return /^[\w./-]+$/.test(path) ? path : `'${path.replaceAll("'", "'\\''")}'`;
}
