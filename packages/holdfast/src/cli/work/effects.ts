/** `holdfast effects`: lists and resolves the open effects in a guarded database. */
import { text } from 'node:stream/consumers';
import { parseResolution } from '../../client/survey/resolution.ts';
import { Command } from '../command.ts';
import { JSON_OPTION, wholeNumber } from '../options.ts';
import { print, printMessage } from '../output.ts';
import { DATABASE_OPTION, DEFAULT_URL_OPTION, withDatabase } from './database.ts';
import { printReports } from './print.ts';

export const command = new Command('effects')
  .description(`list the open effects of db.effect, and resolve those in doubt

  holdfast effects --database postgres://app@db/shop
  holdfast effects resolve pay/42 answer          it has happened; reads the answer as JSON from standard input
  holdfast effects resolve pay/42 call-again      it has not happened
  holdfast effects resolve pay/42 abandon         do not call again

Answers can be secrets, so they are never printed, and are no arguments.`)
  .option(...JSON_OPTION)
  .option(...DATABASE_OPTION)
  .option(...DEFAULT_URL_OPTION)
  .handle(async (values) => {
    const reports = await withDatabase(values, ({ effects }, limit) => effects.list(limit));
    printReports(reports, {
      noun: 'open effects',
      isJson: values.json,
      columns: {
        ID: (effect) => effect.id,
        STATE: (effect) => effect.state,
        KEY: (effect) => effect.key,
        ATTEMPTS: (effect) => effect.attempts,
        'FIRST CALL': (effect) => new Date(effect.firstCalledAtMs).toJSON(),
        HOLDER: (effect) => effect.holder,
        'LAST ERROR': (effect) => effect.lastError,
      },
    });
    if (!values.json && reports.some(({ state }) => state === 'in-doubt'))
      print(['', '  holdfast effects resolve ID answer|call-again|abandon']);
    return 0;
  });

command
  .verb('resolve', 'decide an effect in doubt, after you have asked its provider')
  .argument('<id>')
  .argument('<decision>', 'answer, call-again or abandon')
  .option(
    '--attempts <n>',
    'only if the effect still has so many attempts, as in the list',
    wholeNumber(),
  )
  .option(...DATABASE_OPTION)
  .option(...DEFAULT_URL_OPTION)
  .handle(async ({ id, decision, attempts, ...values }) => {
    const resolution = await parseResolution(decision, readAnswer);
    await withDatabase(values, ({ effects }, limit) =>
      effects.resolve(id, resolution, { ...limit, attempts }),
    );
    print('the effect is resolved');
    return 0;
  });

function readAnswer(): Promise<string> {
  if (process.stdin.isTTY) printMessage('holdfast: type the answer as JSON, and then Ctrl-D');
  return text(process.stdin);
}
