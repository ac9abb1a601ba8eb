/** `holdfast verify`: checks every record of a store, or a proof file. */
import { statSync } from 'node:fs';
import { invalidArgument } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { checkContent, findFile } from '../../witness/metadata/commit.ts';
import { MetadataLog } from '../../witness/metadata/log.ts';
import { parsePolicy } from '../../witness/policy.ts';
import { Command } from '../command.ts';
import { readFile } from '../files/read-file.ts';
import { checkOptionDependencies } from '../options.ts';
import { printResult } from '../output.ts';
import { verifyStore } from './formats.ts';

export const command = new Command('verify')
  .description(`check every record of a store, or a proof of file metadata

  holdfast verify ./locks
  holdfast verify 42.proof --policy witnesses.policy --file 42.json --content orders/42.json

The directory is ./holdfast-data by default. No other process may use it at the same time. The exit code is 0 if all
records are intact; otherwise the output says what is damaged. Changes nothing.

A proof shows the content or the absence of a file at one commit. It is checked without a connection, so newer commits
may exist: the output has the number and the time.`)
  .argument('[path]')
  .option('--policy <file>', 'for a proof: the logs and witnesses to trust')
  .option('--file <name>', 'the name of the file in the log')
  .option('--content <file>', 'what it must contain')
  .option('--absent', 'it must not exist')
  .option('--log <name>', 'the log, if the policy has several')
  .option(
    '--json',
    'print what was found, such as {"revision":33,"historyNumber":0,"records":40,…}',
  )
  .handle(async ({ path: place = './holdfast-data', ...values }) => {
    checkOptionDependencies(values, {
      content: 'policy',
      file: 'policy',
      absent: 'policy',
      log: 'policy',
    });
    if (values.policy !== undefined) {
      verifyFile(place, values.policy, values);
      return 0;
    }
    if (statSync(place, { throwIfNoEntry: false })?.isFile()) {
      const text = `${place} is a file: to check a proof, say whom to trust with --policy FILE`;
      throw invalidArgument(text);
    }
    const found = await verifyStore(pathOf(place));
    const facts = Object.entries(found).map(([name, value]) => `${name} ${value}`);
    printResult(values.json, `${place}: sound, ${facts.join(', ')}`, found);
    return 0;
  });

interface Claim {
  readonly file: string | undefined;
  readonly content: string | undefined;
  readonly absent: boolean | undefined;
  readonly log: string | undefined;
  readonly json: boolean | undefined;
}

function verifyFile(
  proof: string,
  policy: string,
  { file, content, absent = false, log: name, json }: Claim,
): void {
  if (file === undefined || absent === (content !== undefined))
    throw invalidArgument(
      'say what the proof must show: --file NAME, and either --content FILE or --absent',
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
}
