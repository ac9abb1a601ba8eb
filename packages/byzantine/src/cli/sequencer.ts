/** `holdfast witness sequencer`: creates and serves file metadata logs. */

import { connect } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import {
  Command,
  checkPlaceholders,
  listenAt,
  print,
  readFile,
  waitForStopSignal,
} from 'holdfast/internal';
import { openWitnesses } from '../group.ts';
import { MetadataLog, writeFilesLine } from '../metadata/log.ts';
import { openSequencer } from '../metadata/sequencer.ts';
import { hashTrie } from '../metadata/trie.ts';
import { exchangeHeads } from '../metadata/witnessing.ts';
import { parseSecretKey } from '../note.ts';
import { type Policy, parsePolicy } from '../policy.ts';
import { sequencerServer } from '../server.ts';

export const command = new Command(
  'sequencer',
).description(`Maintain a file metadata log that witnesses verify

  holdfast witness sequencer run ./metadata --policy witnesses.policy --key orders.key

The sequencer is a server that records each file's hash in an ordered log. Witnesses cosign the log's entries, called
commits, so that readers can detect outdated or forged files.`);

command
  .verb(
    'start',
    `Define a new log and print the line to add to your policy file

  holdfast witness key orders.key --name example.com/orders
  holdfast witness sequencer start --policy witnesses.policy --key orders.key --lock 'orders/{name}'`,
  )
  .requiredOption('--policy <file>', 'Read the witnesses from this policy file (required)')
  .requiredOption('--key <file>', "Read the log's secret key from this file (required)")
  .requiredOption(
    '--lock <pattern>',
    "Set the lock that protects each file, where {name} is the file's path without its extension (required)",
  )
  .handle(async ({ lock, ...files }) => {
    checkPlaceholders({ lock });
    if (!/^\S+$/.test(lock)) throw invalidArgument('--lock must be a name without spaces.');
    const policy = readPolicy(files.policy);
    const key = parseSecretKey(`${readFile(files.key)}`);
    if (policy.files.some((line) => line.key.name === key.name))
      throw invalidArgument(
        `The policy already has a log named ${key.name}. To replace it, use "holdfast witness sequencer continue".`,
      );
    print(writeFilesLine({ key, lock, generation: 1, root: hashTrie(null) }, policy));
    return 0;
  });

command
  .verb(
    'run',
    `Serve a log over HTTP

The store is a directory or a backend URL. Any process with the same store and key can take over as the sequencer. If the
store is empty, outdated, or corrupt, the sequencer recovers the metadata from the witnesses.

Any client that can reach the address can read the metadata. If it's confidential, run the sequencer behind a proxy with TLS
and authentication.`,
  )
  .argument('<store>')
  .requiredOption(
    '--policy <file>',
    'Read the witnesses, holders, and logs from this policy file (required)',
  )
  .requiredOption('--key <file>', "Read the log's secret key from this file (required)")
  .option('--listen <host:port>', 'Listen on this address', '127.0.0.1:8430')
  .handle(async ({ store, policy, key, listen }) => {
    const witnesses = await openWitnesses(policy);
    await using locks = await connect(store);
    const server = sequencerServer(await openSequencer(locks, { witnesses, key }));
    const stopped = waitForStopSignal();
    print(`The sequencer is listening on ${await listenAt(server, listen)}`);
    await stopped;
    server.close().closeAllConnections();
    return 0;
  });

command
  .verb(
    'continue',
    `Define a new log that picks up where an old one left off

  holdfast witness sequencer continue old.policy --policy new.policy

Use this command to replace a witness, change the log's key, or recover a stuck log. The new log starts from the last
commit that the witnesses certified.

First, stop the sequencer and the programs that write to the log. Otherwise, the new log could miss a late commit, and
the witnesses would reject that log. Keep a quorum of the old witnesses running (for example, three out of four).

The command prints a line that starts with "files". Put it in the new policy file in place of the log's old "files"
line, and restart everything with that policy. The sequencer can keep its store or start with an empty one.`,
  )
  .argument('<old>', "The policy file you've been using")
  .option(
    '--policy <file>',
    'Read the new witnesses from this policy file (default: the old policy)',
  )
  .option(
    '--key <file>',
    'Switch to this secret key, which must have the same name as the log (default: the current key)',
  )
  .option('--log <name>', 'Select a log if the policy has several')
  .handle(async ({ old, policy = old, key: keyFile, log: name }) => {
    const log = MetadataLog.find(readPolicy(old), name);
    const { line } = log;
    const key = keyFile === undefined ? line.key : parseSecretKey(`${readFile(keyFile)}`);
    if (key.name !== line.key.name)
      throw invalidArgument(`The new key must have the name ${line.key.name}.`);
    const [head] = await exchangeHeads(log, {}, { mayHaveEnded: true });
    print(writeFilesLine({ ...log.draftSuccessor(head!), key }, readPolicy(policy)));
    return 0;
  });

function readPolicy(file: string): Policy {
  return parsePolicy(`${readFile(file)}`);
}
