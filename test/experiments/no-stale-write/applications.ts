/**
 * Runs Vendure, Medusa, and LangGraph from npm, with the code in `examples/` and the default TTL.
 * Frozen processes must be harmless with `follow`, and must corrupt data without it. Everyday
 * operations must also succeed under `follow`. Select an application with `--only NAME`.
 */
import { cpSync } from 'node:fs';
import type { Context, Experiment, Report, Results } from '../../../scripts/experiment.ts';
import { story as langgraph } from '../as-documented/examples/agent-conversation.ts';
import { story as medusa } from '../as-documented/examples/medusa-locking.ts';
import { checkTypes } from '../as-documented/examples/support/folders.ts';
import { POSTGRES_NEEDS, startDatabase } from '../as-documented/examples/support/services.ts';
import { defineStory, type ExampleStory } from '../as-documented/examples/support/story.ts';
import { story as vendure } from '../as-documented/examples/vendure-scheduler.ts';
import { isolated } from '../support/hosts.ts';

const APPLICATIONS = { vendure, medusa, langgraph };

export const experiment: Experiment = {
  about: 'frozen Vendure, Medusa, and LangGraph workers are fenced off without changing their code',
  needs: POSTGRES_NEEDS,
  async run(context) {
    const { only } = context.options;
    const chosen = Object.entries(APPLICATIONS).filter(([name]) => !only || name === only);
    if (chosen.length === 0) throw new Error('--only takes vendure, medusa, or langgraph');
    const total = { ok: true, results: {}, control: {} };
    for (const [name, story] of chosen) {
      const { ok, results, control } = await isolated(context, (own) => prove(own, name, story));
      total.ok &&= ok;
      Object.assign(total.results, withPrefix(name, results));
      Object.assign(total.control, withPrefix(name, control));
    }
    return total;
  },
};

async function prove(context: Context, name: string, story: ExampleStory): Promise<Report> {
  const frozen = await story.run({ ...context, long: true });
  const healthy = await withoutFaults(name, story).tell(context);
  const typeErrors = await checkTypes(context.scratch, [story.name]);
  if (typeErrors) context.log(typeErrors);
  return {
    ok: frozen.ok && healthy.ok && typeErrors === undefined,
    results: { ...frozen.results, ...healthy.results, 'types fit': typeErrors === undefined },
    control: frozen.control,
  };
}

/**
 * Builds a story that runs the tests from `applications/` in a copy of the example, without faults.
 */
function withoutFaults(name: string, story: ExampleStory): ExampleStory {
  return defineStory({
    ...story,
    expected: { 'healthy cases failed': 0 },
    outcome: 'Everyday operations work as they should.',
    controls: [],
    async drive(app, context) {
      await startDatabase(app, context);
      app.env.VENDURE_DISABLE_TELEMETRY = 'true';
      await app.run('setup', 'setup.ts', { isQuiet: true });
      cpSync(`test/experiments/no-stale-write/applications/${name}.mjs`, app.path('healthy.ts'));
      const output = await app.run('healthy', 'healthy.ts');
      const count = (what: string) => Number(new RegExp(` ${what} (\\d+)$`, 'm').exec(output)?.[1]);
      return { 'healthy cases passed': count('pass'), 'healthy cases failed': count('fail') };
    },
  });
}

function withPrefix(name: string, results: Results): Results {
  return Object.fromEntries(
    Object.entries(results).map(([key, value]) => [`${name}: ${key}`, value]),
  );
}
