/** Starts a group of witnesses as separate `holdfast witness run` processes. */

import { generateKeyPairSync, type KeyObject, sign } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeRelease, writeRequest } from '../../../packages/byzantine/src/admission/messages.ts';
import { createStore, saveKey, saveShares } from '../../../packages/byzantine/src/cli/setup.ts';
import { type WitnessesOptions, WitnessGroup } from '../../../packages/byzantine/src/group.ts';
import {
  parseSecretKey,
  type SignerKey,
  type VerifierKey,
  WITNESS_KEY,
} from '../../../packages/byzantine/src/note.ts';
import { parsePolicy } from '../../../packages/byzantine/src/policy.ts';
import { SignerStore } from '../../../packages/byzantine/src/signer-store.ts';
import { openBackend } from '../../../packages/holdfast/src/backend/open.ts';
import { publicEd25519 } from '../../../packages/holdfast/src/base/node/ed25519.ts';
import { systemClock } from '../../../packages/holdfast/src/base/node/system.ts';
import type { LeaseClaims } from '../../../packages/holdfast/src/model/certification.ts';
import { tokenByClock } from '../../../packages/holdfast/src/model/new-epoch.ts';
import { MAIN } from '../cli.ts';
import { type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';

type Holder = 'alice' | 'bob';

export interface WitnessProcess {
  /** The witness's key, including its secret, so that a test can impersonate it. */
  readonly key: SignerKey;
  readonly url: string;
  readonly port: number;
  readonly directory: string;
  /** The path of the witness's key share. The file only exists if `isThreshold` is set. */
  readonly shareFile: string;
  /** Starts the witness, which rereads the policy file each time. */
  start(env?: Readonly<Record<string, string>>): Promise<Daemon>;
  /** Sends SIGKILL. */
  kill(): Promise<void>;
}

export interface WitnessProcesses extends AsyncDisposable {
  readonly policy: string;
  readonly policyFile: string;
  /** The witnesses, named `w1`, `w2`, and so on. Any `liars` come first. */
  readonly members: readonly WitnessProcess[];
  /** The keys of two holders, who are both allowed to hold any lock. */
  readonly keys: Readonly<Record<Holder, SignerKey>>;
  readonly keyFiles: Readonly<Record<Holder, string>>;
  /** Returns the `witnesses` option for a holder or a guard. */
  open(
    holder?: Holder,
    options?: Omit<WitnessesOptions, 'key'> & { readonly policy?: string },
  ): WitnessGroup;
  stop(): Promise<void>;
}

interface Options {
  /** The number of witnesses. Tolerating f faulty ones takes 3f + 1. @default 4 */
  readonly count?: number;
  /** How many witnesses to leave stopped, so that the test can respond in their place. */
  readonly liars?: number;
  readonly isThreshold?: boolean;
  /** Returns extra lines to add to the policy. */
  readonly lines?: (witnesses: readonly VerifierKey[]) => readonly string[];
}

export async function startWitnesses({
  count = 4,
  liars = 0,
  isThreshold = false,
  lines,
}: Options = {}): Promise<WitnessProcesses> {
  const home = freshDirectory('witnesses');
  const policyFile = join(home, 'witnesses.policy');
  const names = Array.from({ length: count }, (_, i) => `w${i + 1}`);
  const members = await Promise.all(
    names.map((name) => createMember(name, { home, policyFile, isThreshold })),
  );
  const keyFiles = { alice: join(home, 'alice.key'), bob: join(home, 'bob.key') };
  let policy = [
    ...members.map(({ key, url }) => `witness ${key.name} ${key.text} ${url}`),
    `group all ${count - Math.floor((count - 1) / 3)} ${names.join(' ')}`,
    'quorum all',
    ...(count < 4 ? ['tolerate 0'] : []),
    `holder ${await saveKey(keyFiles.alice, 'alice')} *`,
    `holder ${await saveKey(keyFiles.bob, 'bob')} *`,
    ...(lines?.(members.map(({ key }) => key)) ?? []),
  ].join('\n');
  writeFileSync(policyFile, policy);
  if (isThreshold) policy += `\n${await saveShares(policyFile, join(home, 'shares'))}`;
  writeFileSync(policyFile, policy);
  const readKey = (holder: Holder) => parseSecretKey(readFileSync(keyFiles[holder], 'utf8'));
  const keys = { alice: readKey('alice'), bob: readKey('bob') };
  const stop = async (): Promise<void> => {
    await Promise.all(members.map((member) => member.kill()));
    rmSync(home, { recursive: true, force: true });
  };
  for (const started of await Promise.allSettled(
    members.slice(liars).map((member) => member.start()),
  )) {
    if (started.status === 'fulfilled') continue;
    await stop();
    throw started.reason;
  }
  const open: WitnessProcesses['open'] = (holder, options = {}) =>
    new WitnessGroup(parsePolicy(options.policy ?? policy), {
      ...options,
      holder: holder && keys[holder],
    });
  return { policy, policyFile, members, keys, keyFiles, open, stop, [Symbol.asyncDispose]: stop };
}

async function createMember(
  name: string,
  { home, policyFile, isThreshold }: { home: string; policyFile: string; isThreshold: boolean },
): Promise<WitnessProcess> {
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const directory = join(home, name);
  const shareFile = join(home, 'shares', `${name}.share`);
  await createStore(directory, { name, url, isFounder: true });
  await using backend = await openBackend(directory);
  const store = await SignerStore.open(backend, WITNESS_KEY);
  await store.close();
  const args = [
    MAIN,
    'witness',
    'run',
    directory,
    '--policy',
    policyFile,
    ...(isThreshold ? ['--share', shareFile] : []),
  ];
  let daemon: Daemon | undefined;
  return {
    key: store.key,
    url,
    port,
    directory,
    shareFile,
    async start(env = {}) {
      daemon = await startDaemon({ command: process.execPath, args, port, directory, env });
      return daemon;
    },
    kill: async () => await daemon?.kill(),
  };
}

export interface LeaseDraft {
  readonly claims: LeaseClaims;
  readonly request: string;
  readonly release: string;
  /** The grant's private key. */
  readonly secret: KeyObject;
  /** Signs a message with the grant's key. */
  sign(message: Uint8Array): Uint8Array;
}

/** Builds the messages for a new grant, for tests that send them to the witnesses by hand. */
export function draftLease(
  holder: SignerKey,
  own: Partial<LeaseClaims> & { readonly lock: string },
): LeaseDraft {
  const { publicKey, privateKey: secret } = generateKeyPairSync('ed25519');
  const nowMs = Math.floor(systemClock.wall());
  const claims = {
    group: 'all',
    token: tokenByClock(nowMs),
    key: publicEd25519(publicKey),
    holder: holder.text,
    expiresAtMs: nowMs + 60_000,
    ...own,
  };
  const request = writeRequest({ claims, certificate: '' }, holder.secret);
  return {
    claims,
    request,
    release: writeRelease(request, secret),
    secret,
    sign: (message) => sign(null, message, secret),
  };
}
