/** `holdfast witness sequencer`: starts and serves logs of file metadata. */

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
).description(`keep a log of file metadata, which witnesses check

  holdfast witness sequencer run ./metadata --policy witnesses.policy --key orders.key`);

command
  .verb(
    'start',
    `print the line for the policy that starts an empty log

  holdfast witness key orders.key --name example.com/orders
  holdfast witness sequencer start --policy witnesses.policy --key orders.key --lock 'orders/{name}'`,
  )
  .requiredOption('--policy <file>', 'the witnesses (required)')
  .requiredOption('--key <file>', 'the secret key of the log (required)')
  .requiredOption(
    '--lock <pattern>',
    'the lock of a file; {name} is its path without the extension (required)',
  )
  .handle(async ({ lock, ...files }) => {
    checkPlaceholders({ lock });
    if (!/^\S+$/.test(lock)) throw invalidArgument('--lock takes a name without spaces');
    const policy = readPolicy(files.policy);
    const key = parseSecretKey(`${readFile(files.key)}`);
    if (policy.files.some((line) => line.key.name === key.name))
      throw invalidArgument(
        `the policy has the log ${key.name} already: see holdfast witness sequencer continue`,
      );
    print(writeFilesLine({ key, lock, generation: 1, root: hashTrie(null) }, policy));
    return 0;
  });

command
  .verb(
    'run',
    `serve a log over HTTP

The store is a directory or the URL of a backend. Any process with the same store and key can take over. If the store is
empty, old or damaged, the sequencer gets the files from the witnesses. Every client that reaches the address can read the
metadata, so put a proxy with TLS and a login in front if that is secret.`,
  )
  .argument('<store>')
  .requiredOption('--policy <file>', 'the witnesses, holders and logs (required)')
  .requiredOption('--key <file>', 'the secret key of the log (required)')
  .option('--listen <host:port>', 'its address', '127.0.0.1:8430')
  .handle(async ({ store, policy, key, listen }) => {
    const witnesses = await openWitnesses(policy);
    await using locks = await connect(store);
    const server = sequencerServer(await openSequencer(locks, { witnesses, key }));
    const stopped = waitForStopSignal();
    print(`the sequencer listens on ${await listenAt(server, listen)}`);
    await stopped;
    server.close().closeAllConnections();
    return 0;
  });

command
  .verb(
    'continue',
    `print the line of a new log that starts with the last certified state of an old one

  holdfast witness sequencer continue old.policy --policy new.policy

Use it to replace a witness or the key, or if a log is stuck. First stop the holders and the sequencer, because witnesses
refuse a line that leaves out a commit. A quorum of the old witnesses must be running. Put the line in the place of the old one,
and restart everything with the new policy. The sequencer goes on with its store, or with an empty one.`,
  )
  .argument('<old>', 'the policy that has been in use')
  .option('--policy <file>', 'the new witnesses (default: the same)')
  .option('--key <file>', 'a new secret key with the name of the log (default: the same)')
  .option('--log <name>', 'the log, if the policy has several')
  .handle(async ({ old, policy = old, key: keyFile, log: name }) => {
    const log = MetadataLog.find(readPolicy(old), name);
    const { line } = log;
    const key = keyFile === undefined ? line.key : parseSecretKey(`${readFile(keyFile)}`);
    if (key.name !== line.key.name)
      throw invalidArgument(`the new key must have the name ${line.key.name}`);
    const [head] = await exchangeHeads(log, {}, { mayHaveEnded: true });
    print(writeFilesLine({ ...log.draftSuccessor(head!), key }, readPolicy(policy)));
    return 0;
  });

function readPolicy(file: string): Policy {
  return parsePolicy(`${readFile(file)}`);
}
