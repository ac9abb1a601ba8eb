/** The witnesses of an experiment: honest ones in processes of their own, and liars in this process. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { Context } from '../../../scripts/experiment.ts';
import { systemClock } from '../../../src/base/node/system.ts';
import type { Random } from '../../../src/base/random.ts';
import { openEngine } from '../../../src/engine/open.ts';
import { type SealKeySet, verifySeal } from '../../../src/guard/seals/seal.ts';
import type { SealClaims } from '../../../src/model/seal.ts';
import { writeCertificate } from '../../../src/witness/certificate.ts';
import type { SignerKey, VerifierKey } from '../../../src/witness/note.ts';
import { readShare, signShare } from '../../../src/witness/threshold/threshold.ts';
import { Witness } from '../../../src/witness/witness.ts';
import { listen } from '../../support/listening.ts';
import { MAIN } from '../../support/servers/holdfast.ts';

export const LIES = [
  'sign everything',
  'repeat old signatures',
  'answer differently',
  'say nothing',
] as const;

/** What the liars do at present. */
export interface Conspiracy {
  lie: (typeof LIES)[number];
}

/** Makes the directory of a witness, and returns its key. */
export async function createHonest({ scratch }: Context, name: string): Promise<VerifierKey> {
  await using engine = await openEngine(join(scratch, name));
  return (await Witness.open(engine, { name, clock: systemClock })).key;
}

/** Starts `holdfast witness` and returns its line of the policy file. */
export async function startHonest(
  { scratch, cleanup }: Context,
  name: string,
  { keysFile, share }: { readonly keysFile: string; readonly share: string },
): Promise<string> {
  const directory = join(scratch, name);
  const shareFile = `${directory}.share`;
  writeFileSync(shareFile, share);
  const files = ['--seal-keys', keysFile, '--share', shareFile];
  const args = ['witness', directory, '--listen', '0', ...files];
  const child = spawn(process.execPath, [MAIN, ...args], { stdio: ['ignore', 'pipe', 'inherit'] });
  cleanup(async () => {
    child.kill('SIGKILL');
    if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
  });
  let said = '';
  for await (const chunk of child.stdout) {
    said += chunk;
    const line = /^witness .+$/m.exec(said)?.[0];
    if (line && said.endsWith('\n')) return line;
  }
  throw new Error(`the witness ${name} ended: ${said}`);
}

interface Liar {
  readonly key: SignerKey;
  readonly share: string;
  readonly authority: SealKeySet;
  readonly random: Random;
}

/** Starts a liar and returns its line of the policy file. */
export async function startLiar(
  context: Context,
  { key, share, authority, random }: Liar,
  conspiracy: Conspiracy,
): Promise<string> {
  const secret = await readShare(share, key);
  let old = '';
  const lie = async (path: string | undefined, claims: SealClaims): Promise<string | undefined> => {
    const sign = async (own: SealClaims): Promise<string> => {
      const certificate = writeCertificate(own, key);
      return path === '/sign-share' ? await signShare(certificate, secret) : certificate;
    };
    const signed = await sign(claims);
    const other = await sign({ ...claims, holder: 'another' });
    const repeated = old;
    old = signed;
    switch (conspiracy.lie) {
      case 'sign everything':
        return signed;
      case 'repeat old signatures':
        return repeated;
      case 'answer differently':
        return random.pick([signed, other, 'nonsense']);
      case 'say nothing':
        return undefined;
    }
  };
  const server = createServer(async (request, response) => {
    const sealed = await text(request);
    const answer = await lie(request.url, verifySeal(authority, sealed, {}, 0));
    if (answer !== undefined) response.end(answer);
  });
  return `witness ${key.name} ${key.text} ${await listen(context, server)}`;
}
