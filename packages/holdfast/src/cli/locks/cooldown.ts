import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';

export const command = new Command('cooldown')
  .description(`Allow an action at most once per time period

  holdfast lock cooldown reminders/42 1h && ./remind.sh

Exits with 0 if it started a new cooldown, or with ${EXIT.notAcquired} if one is already active. The cooldown stays active even if your
action fails. To clear it early, use holdfast lock break.`)
  .argument('<lock>')
  .argument('<time>')
  .option('--json', 'Output {"first":true}, or {"first":false} if a cooldown is already active')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, time, ...values }) => {
    await using locks = await openClient(values);
    const first = await locks.cooldown(name, time);
    if (values.json) print(JSON.stringify({ first }));
    else if (!first) printMessage(`holdfast: "${name}" is still cooling down.`);
    return first ? 0 : EXIT.notAcquired;
  });
