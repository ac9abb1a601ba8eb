/**
 * `holdfast witness`: runs a witness, which signs what an authority or a log proposes unless the proposal contradicts
 * an earlier one.
 */
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { utf8 } from '../../base/bytes.ts';
import { systemClock } from '../../base/node/system.ts';
import { pathOf } from '../../engine/directory-url.ts';
import { openFileEngine } from '../../engine/file/engine.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { requiredSigners } from '../../witness/certificate.ts';
import { parseVerifierKey } from '../../witness/note.ts';
import { parsePolicy } from '../../witness/policy.ts';
import { witnessServer } from '../../witness/server.ts';
import { dealShares } from '../../witness/threshold.ts';
import { Witness } from '../../witness/witness.ts';
import { type Command, checkOptionDependencies } from '../command.ts';
import { listenAt } from '../metrics-server.ts';
import { readFile } from '../read-file.ts';
import { saveFile } from '../save-file.ts';
import { tlsFrom } from '../serve/certificates.ts';
import { waitForStopSignal } from '../signals.ts';
import { sealKeysFrom } from './seal-keys.ts';

const OPTIONS = {
  name: { type: 'string' },
  listen: { type: 'string', default: '127.0.0.1:8431' },
  url: { type: 'string' },
  'seal-keys': { type: 'string' },
  share: { type: 'string' },
  log: { type: 'string', multiple: true, default: [] as string[] },
  cert: { type: 'string' },
  key: { type: 'string' },
} as const;

export const command: Command = {
  about: 'sign tokens and checkpoints, so that no single server can forge them',
  usage: `holdfast witness: sign tokens and checkpoints, so that no single server can forge them

  holdfast witness ./witness --name witness.example/one --seal-keys https://authority:2379

The directory stores the key of this witness and what it has signed. Never copy it, and never restore it from a backup:
a witness that forgets may sign twice.

  --name NAME        the name in its signatures; only needed at the first start
  --seal-keys PLACE  certify tokens that are sealed with the keys of this server, or in this file
  --share FILE       certify tokens also with this share of a threshold key
  --log KEY          sign checkpoints of this log; can be repeated
  --listen HOST:PORT                                (127.0.0.1:8431)
  --url URL          its address for others, in the line for the policy file that it prints
  --cert FILE --key FILE    use TLS

  holdfast witness deal witnesses.policy --save ./shares
      makes a threshold key, with which certificates have one signature instead of a list: prints its line for the policy
      file, and saves a share for each witness. Copy each share to its witness only, then delete the directory: enough
      of them can forge any certificate.`,
  async run(args) {
    if (args[0] === 'deal') return await deal(args.slice(1));
    const { values, positionals } = parseArgs({
      args: [...args],
      options: OPTIONS,
      allowPositionals: true,
    });
    const [directory, ...more] = positionals;
    if (!directory || more.length > 0) {
      throw invalidArgument('name one directory: holdfast witness DIR');
    }
    checkOptionDependencies(values, { share: 'seal-keys' });
    const { 'seal-keys': place, name, log } = values;
    if (place === undefined && log.length === 0) {
      const text = 'say what to sign: tokens with --seal-keys, or checkpoints with --log';
      throw invalidArgument(text);
    }
    const logs = log.map(parseVerifierKey);
    const tls = tlsFrom(values);
    const sealKeys = place === undefined ? undefined : await sealKeysFrom(place);
    // Only the newest state matters.
    await using engine = await openFileEngine(pathOf(directory), { retainRevisions: 1_000 });
    const share = values.share === undefined ? undefined : `${readFile(values.share)}`;
    const witness = await Witness.open(engine, { name, sealKeys, share, clock: systemClock });
    const server = witnessServer(witness, { logs, tls });
    const address = await listenAt(server, values.listen);
    const url = values.url ?? `${tls ? 'https' : 'http'}://${address}`;
    const { key } = witness;
    console.log('the line for the policy file:');
    console.log(`witness ${key.name} ${key.text} ${url}`);
    await waitForStopSignal();
    server.close();
    server.closeIdleConnections();
    await once(server, 'close');
    return 0;
  },
};

async function deal(args: readonly string[]): Promise<number> {
  const { values, positionals } = parseArgs({
    args: [...args],
    options: { save: { type: 'string' } },
    allowPositionals: true,
  });
  const [file, ...more] = positionals;
  const { save } = values;
  if (!file || more.length > 0 || save === undefined) {
    const text = 'name the policy file and a new directory: holdfast witness deal FILE --save DIR';
    throw invalidArgument(text);
  }
  const policy = parsePolicy(`${readFile(file)}`);
  const keys = policy.witnesses.map(({ key }) => key);
  const { key, files } = await dealShares(keys, requiredSigners(policy));
  await mkdir(save, { mode: 0o700 }).catch((cause: Error) => {
    const text = `cannot create the directory for the shares: ${cause.message}`;
    throw new HoldfastError('invalid-argument', text, { cause });
  });
  for (const [i, { name }] of policy.witnesses.entries()) {
    await saveFile(join(save, `${encodeURIComponent(name)}.share`), [utf8(files[i]!)]);
  }
  console.log('the line for the policy file:');
  console.log(`threshold ${key}`);
  return 0;
}
