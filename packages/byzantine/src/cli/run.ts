/**
 * `holdfast witness run`: serves one or more witnesses until the process receives a stop signal.
 */
import { readdir } from 'node:fs/promises';
import { resolve } from 'node:path';
import { connect } from 'holdfast';
import { invalidArgument, systemClock } from 'holdfast/backend';
import { listenAt, print, readFile, tlsFrom, waitForStopSignal } from 'holdfast/internal';
import { type Policy, parsePolicy, requiredSigners, toleratedFaults } from '../policy.ts';
import { witnessServer } from '../server.ts';
import { Witness } from '../witness.ts';

interface RunOptions {
  readonly directories: readonly string[];
  readonly policy: string;
  readonly share: readonly string[] | undefined;
  readonly listen: readonly string[] | undefined;
  readonly cert: string | undefined;
  readonly key: string | undefined;
}

export async function runWitnesses(options: RunOptions): Promise<number> {
  const { directories } = options;
  for (const name of ['share', 'listen'] as const) {
    if (options[name] && options[name].length !== directories.length)
      throw invalidArgument(`Pass --${name} once for each directory.`);
  }
  const policy = parsePolicy(`${readFile(options.policy)}`);
  if (policy.threshold && !options.share)
    throw invalidArgument(
      "The policy uses a threshold key. Pass this witness's share with --share.",
    );
  const tls = tlsFrom(options);
  const stopped = waitForStopSignal();
  const closing: (() => unknown)[] = [];
  try {
    for (const [i, directory] of directories.entries()) {
      if ((await readdir(directory).catch(() => [])).length === 0)
        throw invalidArgument(
          `No witness was found in ${directory}. Create one with "holdfast witness create".`,
        );
      const locks = await connect(resolve(directory));
      closing.push(() => locks.close());
      const share = options.share && `${readFile(options.share[i]!)}`;
      const witness = await Witness.open(locks.backend, { policy, share, clock: systemClock });
      closing.push(() => witness[Symbol.asyncDispose]());
      const server = witnessServer(witness, tls);
      const address = await listenAt(
        server,
        options.listen?.[i] ?? findAddress(witness, tls ? 'https:' : 'http:'),
      );
      // Clients can safely retry their requests, so shutdown doesn't wait for them.
      closing.push(() => server.close().closeAllConnections());
      const waitSeconds = Math.ceil(witness.votes.waitMs / 1_000);
      print(
        `${witness.key.name} is listening on ${address}${waitSeconds > 0 ? ` and will start signing in ${waitSeconds} s` : ''}`,
      );
    }
    if (policy.holders.length > 0) print(describeQuorum(policy));
    await stopped;
    return 0;
  } finally {
    for (const close of closing.reverse()) await close();
  }
}

function describeQuorum(policy: Policy): string {
  const [needed, count] = [requiredSigners(policy), policy.witnesses.length];
  const faults = toleratedFaults(needed, count);
  return `Each lock needs ${needed} of ${count} witnesses, so the group tolerates f = ${faults} Byzantine ${faults === 1 ? 'fault' : 'faults'}`;
}

function findAddress({ policy, key }: Witness, protocol: 'http:' | 'https:'): string {
  const { url = '' } = policy.witnesses.find((one) => one.key.text === key.text)!;
  if (!url.startsWith(protocol) || !URL.canParse(url)) {
    throw invalidArgument(
      `The policy doesn't list an ${protocol}// URL for ${key.name}. Pass --cert and --key for an https URL, and omit them for http. Behind a proxy, use --listen.`,
    );
  }
  const { hostname, port } = new URL(url);
  return `${hostname}:${port || (protocol === 'http:' ? 80 : 443)}`;
}
