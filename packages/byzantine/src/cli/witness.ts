/**
 * `holdfast witness`: sets up and runs witnesses. A witness signs leases and checkpoints as long as
 * they don't contradict what it signed earlier.
 */

import { Command, print, printDocument, repeated, wholeNumber } from 'holdfast/internal';
import { REPLACEMENT_WAIT_MS } from '../admission/rules.ts';
import { runWitnesses } from './run.ts';
import { command as sequencer } from './sequencer.ts';
import { createStore, saveKey, saveShares, writeTrial } from './setup.ts';
import { command as verify } from './verify.ts';

export const command = new Command(
  'witness',
).description(`Protect locks and file metadata from Byzantine servers

  holdfast witness trial ./trial

Witnesses are independent servers that cosign each lock, in case the lock backend is Byzantine (compromised or faulty).
A policy file lists the witnesses and lock holders that you trust, one per line. Several of these commands print a line
for you to add to that file. For a walkthrough, see docs/guides/witnesses.md.`);

command
  .verb('trial', "Set up a local trial with four witnesses, a lock holder's key, and a policy file")
  .argument('<directory>')
  .option(
    '--port <port>',
    'Use four consecutive ports, starting with this one',
    wholeNumber(1, 65_532),
    8431 as number,
  )
  .handle(async ({ directory, port }) => {
    const { stores, policy, key } = await writeTrial(directory, port);
    printDocument(`Start the witnesses:
  holdfast witness run ${stores.map(quote).join(' ')} --policy ${quote(policy)}
Use them in a program:
  await openWitnesses(${JSON.stringify(policy)}, { key: ${JSON.stringify(key)} })
This setup is only for trying things out. In production, run each witness on a separate machine.`);
    return 0;
  });

command
  .verb(
    'create',
    `Create a witness in an empty directory

  holdfast witness create ./witness --name one --url https://one.example:8431 --founder

Add the line that this command prints to your policy file, which lists the witnesses that you trust.

The directory holds the witness's key and a record of everything the witness has signed. Never copy the directory or
restore it from a backup, because a witness with an outdated record could sign conflicting requests.

Without --founder, the new witness is treated as a replacement. It won't sign locks for its first
${REPLACEMENT_WAIT_MS / 1_000} seconds, which gives the old witness's signatures time to expire.`,
  )
  .argument('<directory>')
  .requiredOption(
    '--name <name>',
    "Set the name that appears in the witness's signatures (required)",
  )
  .requiredOption('--url <url>', 'Set the URL that holders use to reach the witness (required)')
  .option(
    '--founder',
    'Start signing immediately (only for a new group, never when replacing a witness)',
  )
  .handle(async ({ directory, name, url, founder }) =>
    succeedWith(await createStore(directory, { name, url, isFounder: founder })),
  );

command
  .verb(
    'key',
    `Generate a key pair for a lock holder or a file metadata log

  holdfast witness key bob.key --name bob

Saves the secret key to the file and prints the public key, which goes in your policy file.`,
  )
  .argument('<file>')
  .requiredOption('--name <name>', 'Set the name of the holder or log (required)')
  .handle(async ({ file, name }) => succeedWith(await saveKey(file, name)));

command
  .verb(
    'run',
    `Run a witness, or several for a trial

  holdfast witness run ./witness --policy witnesses.policy --cert one.crt --key one.key

The witness only reads the policy at startup, so restart it after you change the policy.`,
  )
  .argument('<directories...>')
  .requiredOption(
    '--policy <file>',
    'Read the witnesses, holders, and logs from this policy file (required)',
  )
  .option(
    '--share <file>',
    "Read the witness's key share from this file (see holdfast witness deal)",
    repeated,
  )
  .option(
    '--listen <host:port>',
    "Listen on this address (default: from the witness's URL in the policy)",
    repeated,
  )
  .option('--cert <file>', 'Use TLS with this certificate')
  .option('--key <file>', "Read the certificate's private key from this file")
  .handle(runWitnesses);

command
  .verb(
    'deal',
    `Generate a threshold key, which lets witnesses combine their signatures into one

  holdfast witness deal witnesses.policy --save ./shares

This command splits the key into shares, saves one share for each witness, and prints a line to add to your policy file.

Give each witness only its own share, and then delete the directory. Anyone who collects enough shares can forge the
group's signature.`,
  )
  .argument('<policy>')
  .requiredOption('--save <dir>', 'Save the shares in this new directory (required)')
  .handle(async ({ policy, save }) => succeedWith(await saveShares(policy, save)));

command.addCommand(sequencer).addCommand(verify);

function succeedWith(line: string): number {
  print(line);
  return 0;
}

function quote(path: string): string {
  return /^[\w./-]+$/.test(path) ? path : `'${path.replaceAll("'", "'\\''")}'`;
}
