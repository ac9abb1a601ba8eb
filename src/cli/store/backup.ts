/** `holdfast backup`: saves a store at one revision to a file, while it is in use. */
import { parseArgs } from 'node:util';
import { pathOf } from '../../engine/directory-url.ts';
import { parseEtcdUrl } from '../../engine/etcd/config.ts';
import { EtcdEngine } from '../../engine/etcd/engine.ts';
import { invalidArgument } from '../../model/errors.ts';
import { MultiProcessEngine } from '../../multi-process/multi-process-engine.ts';
import { type Command, isDirectory, printResult, serverUrl } from '../command.ts';
import { saveFile } from '../save-file.ts';

export const command: Command = {
  about: 'save a store to a file while it is in use',
  usage: `holdfast backup: save a store to a file while it is in use

  holdfast backup locks.backup                          of a running server
  holdfast backup locks.backup --from ./locks           of a directory

  --from URL        the server or directory     (HOLDFAST_URL, or etcd://127.0.0.1:2379)
  --json            print {"file":"locks.backup","bytes":4096}

See holdfast restore.`,
  async run(args) {
    const { values, positionals } = parseArgs({
      args: [...args],
      options: { from: { type: 'string' }, json: { type: 'boolean' } },
      allowPositionals: true,
    });
    const [target, ...more] = positionals;
    if (!target || more.length > 0) {
      throw invalidArgument('name the file to write: holdfast backup FILE [--from DIR]');
    }
    const bytes = await saveFile(target, source(serverUrl(values.from)));
    const text = `${target}: ${bytes.toLocaleString('en-US')} bytes`;
    printResult(values.json, text, { file: target, bytes });
    return 0;
  },
};

async function* source(from: string): AsyncGenerator<Uint8Array> {
  if (!isDirectory(from)) {
    await using engine = await EtcdEngine.open(parseEtcdUrl(from));
    yield* engine.snapshot();
    return;
  }
  await using engine = await MultiProcessEngine.open(pathOf(from), { create: false });
  yield* engine.operator.backup();
}
