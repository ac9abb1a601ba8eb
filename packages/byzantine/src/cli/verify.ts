/** `holdfast witness verify`: checks a saved proof of file metadata. */
import { invalidArgument } from 'holdfast/backend';
import { Command, printResult, readFile } from 'holdfast/internal';
import { checkContent, findFile } from '../metadata/commit.ts';
import { MetadataLog } from '../metadata/log.ts';
import { parsePolicy } from '../policy.ts';

export const command = new Command('verify')
  .description(`check a proof of file metadata

  holdfast witness verify 42.proof --policy witnesses.policy --file 42.json --content orders/42.json

A proof shows the content or the absence of a file at one commit. It is checked without a connection, so newer commits
may exist: the output has the number and the time.`)
  .argument('<proof>')
  .requiredOption('--policy <file>', 'the logs and witnesses to trust (required)')
  .requiredOption('--file <name>', 'the name of the file in the log (required)')
  .option('--content <file>', 'what it must contain')
  .option('--absent', 'it must not exist')
  .option('--log <name>', 'the log, if the policy has several')
  .option('--json', 'print the log, the commit, the file and the witnesses')
  .handle(async ({ proof, policy, file, content, absent = false, log: name, json }) => {
    if (absent === (content !== undefined))
      throw invalidArgument('say what the proof must show: either --content FILE or --absent');
    const log = MetadataLog.find(parsePolicy(`${readFile(policy)}`), name);
    const state = log.readState(`${readFile(proof)}`);
    checkContent(state, file, content === undefined ? undefined : readFile(content));
    const { number, cosignatures } = state.head;
    const witnesses = cosignatures.map(({ by, atSeconds = 0 }) => ({
      name: by.name,
      at: new Date(atSeconds * 1_000).toJSON(),
    }));
    const lines = [
      `${file} ${absent ? 'does not exist' : 'has this content'} at commit ${number} of ${log.origin}`,
      ...witnesses.map((one) => `signed by ${one.name} at ${one.at}`),
    ];
    printResult(json, lines, {
      log: log.origin,
      commit: number,
      file: findFile(state.trie, file) ?? null,
      witnesses,
    });
    return 0;
  });
