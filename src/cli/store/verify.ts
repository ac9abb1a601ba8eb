/** `holdfast verify`: checks every record of a store, or a proof file. */
import { statSync } from 'node:fs';
import { invalidArgument } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { verifyProof } from '../../witness/verify.ts';
import { Command } from '../command.ts';
import { checkOptionDependencies, printResult } from '../options.ts';
import { readFile } from '../read-file.ts';
import { verifyStore } from './formats.ts';

export const command = new Command('verify')
  .description(`check every record of a store, or the proof that an entry is in a log

  holdfast verify ./locks
  holdfast verify 7.tlog-proof --policy policy.txt

The directory is ./holdfast-data by default. No other process may use it at the same time. The exit code is 0 if all
records are intact; otherwise the output says what is damaged. Changes nothing.

A proof is a file that shows that an entry is in a log. It is checked without a connection.`)
  .argument('[path]')
  .option('--policy <file>', 'for a proof: the logs and witnesses to trust')
  .option('--content <file>', 'the entry, if the proof does not contain it')
  .option('--json', 'print what was found, such as {"revision":33,"era":0,"records":40,…}')
  .handle(async ({ path: place = './holdfast-data', ...values }) => {
    checkOptionDependencies(values, { content: 'policy' });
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

function verifyFile(
  proof: string,
  policy: string,
  { content, json }: { readonly content?: string | undefined; readonly json?: boolean | undefined },
): void {
  const given = content === undefined ? undefined : readFile(content);
  const found = verifyProof(`${readFile(proof)}`, `${readFile(policy)}`, given);
  const { log, index, size, file, entry, witnesses } = found;
  if (json) {
    console.log(JSON.stringify(found));
    return;
  }
  console.log(`${file ?? 'the content'} is in ${log}, in entry ${index} of ${size}`);
  for (const { name, atSeconds } of witnesses) {
    console.log(`signed by ${name} at ${new Date(atSeconds * 1_000).toISOString()}`);
  }
  if (!given) console.log(entry);
}
