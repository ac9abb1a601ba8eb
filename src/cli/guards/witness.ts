/**
 * `holdfast witness`: runs a witness, which signs what an authority or a log proposes unless the proposal contradicts
 * an earlier one.
 */
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { utf8 } from '../../base/bytes.ts';
import { systemClock } from '../../base/node/system.ts';
import { openEngine } from '../../engine/open.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { requiredSigners } from '../../witness/certificate.ts';
import { parseVerifierKey } from '../../witness/note.ts';
import { parsePolicy } from '../../witness/policy.ts';
import { witnessServer } from '../../witness/server.ts';
import { dealShares } from '../../witness/threshold/threshold.ts';
import { Witness } from '../../witness/witness.ts';
import { Command } from '../command.ts';
import { listenAt } from '../metrics-server.ts';
import { checkOptionDependencies, repeated } from '../options.ts';
import { readFile } from '../read-file.ts';
import { saveFile } from '../save-file.ts';
import { tlsFrom } from '../serve/certificates.ts';
import { waitForStopSignal } from '../signals.ts';
import { sealKeysFrom } from './seal-keys.ts';

export const command = new Command('witness')
  .description(`countersign sealed tokens and checkpoints of logs

  holdfast witness ./witness --name witness.example/one --seal-keys https://authority:2379

The directory stores the key of this witness and what it has signed. Never copy it, and never restore it from a backup:
a witness that forgets may sign twice.`)
  .argument('<directory>')
  .option('--name <name>', 'the name in its signatures; only needed at the first start')
  .option(
    '--seal-keys <url|file>',
    'certify tokens that are sealed with the keys of this server or file',
  )
  .option('--share <file>', 'certify tokens also with this share of a threshold key')
  .option('--log <key>', 'sign checkpoints of this log; can be repeated', repeated)
  .option('--listen <host:port>', 'its address', '127.0.0.1:8431')
  .option('--url <url>', 'its address for others, in the line for the policy file that it prints')
  .option('--cert <file>', 'use TLS with this certificate')
  .option('--key <file>', 'the key of the certificate')
  .handle(async ({ directory, ...values }) => {
    checkOptionDependencies(values, { share: 'sealKeys' });
    const { sealKeys: place, name, log = [] } = values;
    if (place === undefined && log.length === 0) {
      const text = 'say what to sign: tokens with --seal-keys, or checkpoints with --log';
      throw invalidArgument(text);
    }
    const logs = log.map(parseVerifierKey);
    const tls = tlsFrom(values);
    const sealKeys = place === undefined ? undefined : await sealKeysFrom(place);
    await using engine = await openEngine(pathOf(directory));
    const share = values.share === undefined ? undefined : `${readFile(values.share)}`;
    await using witness = await Witness.open(engine, { name, sealKeys, share, clock: systemClock });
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
  });

command
  .verb(
    'deal',
    `make a threshold key, with which certificates have one signature instead of a list

  holdfast witness deal witnesses.policy --save ./shares

Prints its line for the policy file, and saves a share for each witness. Copy each share to its witness only, then delete
the directory: enough of them can forge any certificate.`,
  )
  .argument('<policy>')
  .requiredOption('--save <dir>', 'a new directory for the shares (required)')
  .handle(({ policy, save }) => deal(policy, save));

async function deal(file: string, save: string): Promise<number> {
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
