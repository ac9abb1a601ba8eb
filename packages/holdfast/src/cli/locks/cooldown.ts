import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';

export const command = new Command('cooldown')
  .description(`let something happen at most once in a time

  holdfast lock cooldown reminders/42 1h && ./remind.sh

The exit code is 0 if the time begins now, and ${EXIT.notAcquired} if it has begun before. The time passes even if the work fails. To end it
at once, use holdfast lock break.`)
  .argument('<lock>')
  .argument('<time>')
  .option('--json', 'print {"first":true}, or false if the time is not over')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, time, ...values }) => {
    await using locks = await openClient(values);
    const first = await locks.cooldown(name, time);
    if (values.json) print(JSON.stringify({ first }));
    else if (!first) printMessage(`holdfast: "${name}" may not happen again yet`);
    return first ? 0 : EXIT.notAcquired;
  });
