/** `holdfast backup`: saves a store at one revision to a file, while it is in use. */
import { createReadStream } from 'node:fs';
import { MultiProcessEngine } from '../../engine/directory/multi-process-engine.ts';
import { parseEtcdUrl } from '../../kv/etcd/config.ts';
import { EtcdKv } from '../../kv/etcd/kv.ts';
import { readBackup } from '../../kv/mvcc/backup.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { printResult } from '../options.ts';
import { saveFile } from '../save-file.ts';
import { isDirectory, serverUrl } from '../stores.ts';

export const command = new Command('backup')
  .description(`save a store to a file while it is in use

  holdfast backup locks.backup                          of a running server
  holdfast backup locks.backup --from ./locks           of a directory

See holdfast restore.`)
  .argument('<file>')
  .option(
    '--from <url>',
    'the server or directory (default: HOLDFAST_URL, or etcd://127.0.0.1:2379)',
  )
  .option('--json', 'print {"file":"locks.backup","bytes":4096}')
  .handle(async ({ file: target, ...values }) => {
    const bytes = await saveFile(target, source(serverUrl(values.from)), { verify });
    const text = `${target}: ${bytes.toLocaleString('en-US')} bytes`;
    printResult(values.json, text, { file: target, bytes });
    return 0;
  });

async function* source(from: string): AsyncGenerator<Uint8Array> {
  if (!isDirectory(from)) {
    await using engine = await EtcdKv.open(parseEtcdUrl(from));
    yield* engine.snapshot();
    return;
  }
  await using engine = await MultiProcessEngine.open(pathOf(from), { create: false });
  yield* engine.operator.backup();
}

async function verify(path: string): Promise<void> {
  for await (const _ of readBackup(createReadStream(path)));
}
