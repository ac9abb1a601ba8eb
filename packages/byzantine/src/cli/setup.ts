/**
 * Creates witness stores, secret keys, and threshold shares on disk. Never overwrites existing
 * files.
 */
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { chmod, readdir } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { connect } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { errorMessage, makeDirectory, readFile, saveFile, utf8 } from 'holdfast/internal';
import { checkKeyName, generateSecretKey, parseSecretKey } from '../note.ts';
import { parsePolicy, requiredSigners } from '../policy.ts';
import { dealShares } from '../threshold/threshold.ts';
import { createWitness } from '../witness.ts';

/**
 * Creates four witnesses, a holder's key, and a policy file for a local trial. Returns their paths.
 */
export async function writeTrial(
  directory: string,
  port: number,
): Promise<{ stores: string[]; policy: string; key: string }> {
  await makeEmptyDirectory(directory);
  const names = ['w1', 'w2', 'w3', 'w4'];
  const stores = names.map((name) => join(directory, name));
  const policy = join(directory, 'witnesses.policy');
  const key = join(directory, 'alice.key');
  const witnesses = names.map((name, i) =>
    createStore(stores[i]!, { name, url: `http://127.0.0.1:${port + i}`, isFounder: true }),
  );
  // Guards remember the group's name, so a random name keeps them from confusing two trials.
  const group = `trial-${randomBytes(4).toString('hex')}`;
  const lines = [
    ...(await Promise.all(witnesses)),
    `group ${group} 3 ${names.join(' ')}`,
    `quorum ${group}`,
    `holder ${await saveKey(key, 'alice')} *`,
  ];
  await saveFile(policy, [utf8(`${lines.join('\n')}\n`)], { mode: 0o644 });
  return { stores, policy, key };
}

/** Creates a witness in an empty directory, and returns its `witness` line for the policy file. */
export async function createStore(
  directory: string,
  { name, url, isFounder }: { name: string; url: string; isFounder: boolean | undefined },
): Promise<string> {
  checkKeyName(name);
  if (!/^https?:\/\/\S+$/.test(url) || !URL.canParse(url))
    throw invalidArgument(`--url must be https://HOST:PORT or http://HOST:PORT, but got ${url}.`);
  await makeEmptyDirectory(directory);
  await using locks = await connect(resolve(directory));
  const { text } = await createWitness(locks.backend, { name, isFounder });
  return `witness ${name} ${text} ${url}`;
}

/** Generates a secret key, saves it to `file`, and returns the public key. */
export async function saveKey(file: string, name: string): Promise<string> {
  if (existsSync(file)) throw invalidArgument(`${file} already exists. Choose a new file name.`);
  const secret = generateSecretKey(name);
  await saveFile(file, [utf8(secret)]);
  return parseSecretKey(secret).text;
}

/**
 * Generates a threshold key, saves each witness's share, and returns the policy's `threshold` line.
 */
export async function saveShares(policyFile: string, directory: string): Promise<string> {
  const policy = parsePolicy(`${readFile(policyFile)}`);
  const keys = policy.witnesses.map(({ key }) => key);
  // Ignore the policy's current threshold key, because it may no longer match the witnesses.
  const { key, files } = await dealShares(
    keys,
    requiredSigners({ ...policy, threshold: undefined }),
  );
  await makeEmptyDirectory(directory);
  for (const [i, { name }] of policy.witnesses.entries()) {
    await saveFile(join(directory, `${encodeURIComponent(name)}.share`), [utf8(files[i]!)]);
  }
  return `threshold ${key}`;
}

async function makeEmptyDirectory(path: string): Promise<void> {
  try {
    makeDirectory(path, 0o777);
    if ((await readdir(path)).length > 0) throw new Error('it is not empty');
    await chmod(path, 0o700);
  } catch (error) {
    throw invalidArgument(`Can't use ${path} (${errorMessage(error)}). Choose a new directory.`);
  }
}
