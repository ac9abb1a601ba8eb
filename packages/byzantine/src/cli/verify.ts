/** `holdfast witness verify`: verifies a saved file metadata proof. */
import { invalidArgument } from 'holdfast/backend';
import { Command, printResult, readFile } from 'holdfast/internal';
import { checkContent, findFile } from '../metadata/commit.ts';
import { MetadataLog } from '../metadata/log.ts';
import { parsePolicy } from '../policy.ts';

export const command = new Command('verify')
  .description(`Verify a file metadata proof

  holdfast witness verify 42.proof --policy witnesses.policy --file 42.json --content orders/42.json

A proof shows that a file had certain content, or didn't exist, as of one commit. The check runs offline, so newer commits
may exist. The output shows the commit number and when each witness signed it.`)
  .argument('<proof>')
  .requiredOption('--policy <file>', 'Trust the logs and witnesses in this policy file (required)')
  .requiredOption('--file <name>', 'Look up this file name in the log (required)')
  .option('--content <file>', 'Check that the certified content matches this local file')
  .option('--absent', "Check that the file didn't exist")
  .option('--log <name>', 'Select a log if the policy has several')
  .option('--json', 'Print the log, commit, file, and witnesses as JSON')
  .handle(async ({ proof, policy, file, content, absent = false, log: name, json }) => {
    if (absent === (content !== undefined))
      throw invalidArgument(
        'Specify what the proof must show by passing either --content FILE or --absent.',
      );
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
