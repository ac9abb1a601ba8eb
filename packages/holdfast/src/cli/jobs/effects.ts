/** `holdfast effects`: lists and resolves the open effects in a guarded database. */

import { text } from 'node:stream/consumers';
import { invalidArgument } from '../../model/errors.ts';
import type { EffectDetails, EffectReport } from '../../model/jobs.ts';
import { adviseOnEffect, DECISIONS } from '../../operator/advice.ts';
import { parseResolution, requireEffect, resolveEffect } from '../../operator/repairs.ts';
import { Command } from '../command.ts';
import { print, printMessage, printResult } from '../output.ts';
import {
  AFTER_OPTION,
  type Columns,
  formatCommand,
  formatDetails,
  indent,
  LIMIT_OPTION,
  printFindings,
  printPage,
} from './print.ts';
import { addStoreOptions, type CommandStores, LIMITS, withDatabase } from './stores.ts';

/** Printing commands for more effects than this would push the list off the screen. */
const EXPLAINED_MAX = 3;

const COLUMNS: Columns<EffectReport> = {
  ID: (effect) => effect.id,
  STATE: (effect) => effect.state,
  'IDEMPOTENCY KEY': (effect) => effect.idempotencyKey,
  CALLS: (effect) => effect.calls,
  'FIRST CALL': (effect) => new Date(effect.firstCalledAtMs).toJSON(),
  HOLDER: ({ holder, mayStillCall }) => (mayStillCall ? `${holder}, may still call` : holder),
  ERROR: (effect) => effect.error,
};
const DETAILS: Columns<EffectDetails> = {
  ...COLUMNS,
  VERSION: (effect) => effect.version,
  JOB: ({ job }) => job && `${job.name} ${job.id} (${job.state})`,
  PAYLOAD: (effect) => JSON.stringify(effect.payload),
  'UNSTORED RESPONSES': ({ responses }) =>
    responses.length > 0 ? JSON.stringify(responses) : undefined,
  RESULT: (effect) => JSON.stringify(effect.result),
};

export const command = addStoreOptions(
  new Command('effects')
    .description(`List unfinished effects and resolve the ones in doubt

  holdfast effects --database postgres://app@db/shop
  holdfast effects show pay/42

An effect is an external API call that Holdfast records. An effect is in doubt when Holdfast can't tell whether the call
went through. For those effects, the output includes commands that you can run to resolve them.

Payloads, responses, and error messages can contain secrets, so only "show"
prints them.`)
    .option(...LIMIT_OPTION)
    .option(...AFTER_OPTION),
).handle(({ limit, after, ...values }) =>
  withDatabase(values, async ({ effects }, stores) => {
    const page = await effects.list({ ...LIMITS, limit, after });
    if (values.json) return print(JSON.stringify(page));
    printPage(page, COLUMNS, 'open effects');
    const explained = page.items
      .filter(({ needsIntervention }) => needsIntervention)
      .slice(0, EXPLAINED_MAX);
    for (const effect of explained) print(explain(effect, stores));
    if (page.items.length > explained.length)
      print([
        '',
        `To see how to resolve a specific effect, run: ${formatCommand(stores, 'effects show', { words: ['ID'] })}`,
      ]);
    await printFindings(stores);
  }),
);

addStoreOptions(
  command
    .verb('show', "Show an effect's payload, responses, and full error, and how to resolve it")
    .argument('<id>'),
).handle(({ id, ...values }) =>
  withDatabase(values, async (database, stores) => {
    const effect = await requireEffect(database, id, LIMITS);
    const error = effect.errorDetail ? ['', ...indent(effect.errorDetail.split('\n'))] : [];
    printResult(
      values.json,
      [
        ...formatDetails(effect, DETAILS),
        ...error,
        ...explain(effect, stores),
        '',
        stores.describe()!,
      ],
      effect,
    );
  }),
);

addStoreOptions(
  command
    .verb('resolve', "Resolve an effect after you've checked with its provider")
    .argument('<id>')
    .argument(
      '<decision>',
      `One of: ${Object.keys(DECISIONS).join(', ')} (for "response", pass the JSON on standard input)`,
    )
    .requiredOption(
      '--version <version>',
      'Fail if the effect has changed since this version. Get the version from "show" before you check with the provider (required)',
    ),
).handle(async ({ id, decision, version, ...values }) => {
  const resolution = await parseResolution(decision, readResponse);
  return await withDatabase(values, async (database, stores) => {
    const outcome = await resolveEffect(database, resolution, { ...LIMITS, id, version });
    printResult(values.json, outcome.text, outcome);
    if (!values.json && (decision === 'abandon' || decision === 'reopen'))
      print(explain(await requireEffect(database, id, LIMITS), stores));
  });
});

/** Returns advice for an effect, plus a command for each decision that applies to it. */
function explain(effect: EffectReport, stores: CommandStores): string[] {
  const { id, state, version, actions } = effect;
  if (actions.length === 0) return [];
  const choices = actions.flatMap((action) => {
    const line = formatCommand(stores, 'effects resolve', {
      words: [id, action],
      flags: ['--version', version],
    });
    const hint = action === 'response' ? ' (pass it as JSON on standard input)' : '';
    return [DECISIONS[action] + hint, `  ${line}`];
  });
  return ['', `${id}: ${state}`, ...indent([adviseOnEffect(effect), ...choices])];
}

async function readResponse(): Promise<string> {
  if (process.stdin.isTTY) printMessage('holdfast: Type the response as JSON, then press Ctrl-D.');
  const json = await text(process.stdin);
  if (json.trim() !== '') return json;
  throw invalidArgument(
    'Pass the response as JSON on standard input, as in: echo null | holdfast effects resolve …',
  );
}
