/** `holdfast cooldown`: takes a lock for a fixed time, for work that may happen once in this time. */
import { parseArgs } from 'node:util';
import { invalidArgument } from '../../model/errors.ts';
import { openClient, URL_OPTION, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';

export const command: Command = {
  about: 'let something happen at most once in a time',
  usage: `holdfast cooldown: let something happen at most once in a time

  holdfast cooldown reminders/42 1h && ./remind.sh

  --json            print {"first":true}, or false if the time is not over
${URL_USAGE}

The exit code is 0 if the time begins now, and ${EXIT.notAcquired} if it has begun before. The time passes even if the work fails. To end it
at once, use holdfast break.`,
  async run(args) {
    const options = { ...URL_OPTION, json: { type: 'boolean' } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const [name, time, ...more] = positionals;
    if (!name || !time || more.length > 0) {
      const text = 'expected a name and a time: holdfast cooldown LOCK 1h';
      throw invalidArgument(text);
    }
    await using hf = await openClient(values);
    const first = await hf.lock(name).cooldown(time);
    if (values.json) console.log(JSON.stringify({ first }));
    else if (!first) console.error(`holdfast: "${name}" may not happen again yet`);
    return first ? 0 : EXIT.notAcquired;
  },
};
