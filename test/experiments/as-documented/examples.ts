/**
 * Type-checks the applications in `examples/`, and runs them against the package tarball outside
 * the repository. Each example has to survive a fault. Its control is a copy with one change, which
 * the same fault must break.
 *
 * Select examples with `--only NAME,NAME`, or watch one with `npm run example -- NAME`.
 */

import { Network, NO_NETWORK } from '#support/servers/network.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { checkTypes, EXAMPLES, installFor } from './examples/support/folders.ts';
import type { ExampleStory } from './examples/support/story.ts';

/** Examples spend most of their time waiting for leases to expire, so several can run at once. */
const SIDE_BY_SIDE = 3;

/**
 * Without `--long`, an example should print about 60 lines at most. This limit leaves some room,
 * because a slow machine adds a few lines to the examples that run on a timer.
 */
const LINES_MAX = 65;

const all: ExampleStory[] = await Promise.all(
  EXAMPLES.map(async (name) => (await import(`./examples/${name}.ts`)).story),
);
const stories = all.filter(({ isStandalone }) => !isStandalone);

export const experiment: Experiment = {
  about: 'each example survives a fault, and breaks when its protection is removed',
  // An example normally skips its etcd part if etcd is missing. The proof requires etcd so that
  // nothing is skipped.
  needs: Object.assign({ etcd: 'etcd-server' }, ...stories.map(({ needs }) => needs)),
  async run(context) {
    const names = context.options.only
      ? String(context.options.only).split(',')
      : stories.map(({ name }) => name);
    const other = names.find((name) => !stories.some((story) => story.name === name));
    if (other)
      throw new Error(
        `${other} isn't an example, or belongs to \`prove applications\` or \`prove fedify\``,
      );
    await installFor(context.scratch, names);
    const typeErrors = await checkTypes(context.scratch, names);
    if (typeErrors) context.log(typeErrors);
    const results: Record<string, string> = { types: typeErrors === undefined ? 'held' : 'FAILED' };
    const control: Record<string, string> = {};

    const runQueue = async (queue: ExampleStory[]): Promise<void> => {
      for (let story = queue.shift(); story; story = queue.shift()) {
        [results[story.name], control[story.name]] = await judge(context, story);
      }
    };
    const chosen = stories.filter(({ name }) => names.includes(name));
    // Examples that create a virtual network or use Chromium run one at a time. A process can only
    // have one such network, and Chromium aborts its requests when a network appears.
    const inTurn = chosen.filter(({ hasHosts, needs }) => hasHosts || needs?.chromium);
    const others = chosen.filter((story) => !inTurn.includes(story));
    await Promise.all([
      runQueue(inTurn).then(() => runQueue(others)),
      ...Array.from({ length: SIDE_BY_SIDE }, () => runQueue(others)),
    ]);
    return { ok: !Object.values(results).includes('FAILED'), results, control };
  },
};

/** Runs one example and its controls, and only prints their output if they fail. */
async function judge(
  context: Context,
  story: ExampleStory,
): Promise<[verdict: string, harm: string]> {
  if (story.hasHosts && !Network.isPermitted()) return [`skipped: ${NO_NETWORK}`, 'skipped'];
  const beganMs = performance.now();
  const lines: string[] = [];
  let defaultLines = 0;
  const logLong = (text: string): void => void lines.push(text);
  const log = (text: string): void => {
    defaultLines += text.split('\n').length;
    logLong(text);
  };
  const report = await story
    .tell({ ...context, long: true, log }, logLong)
    .catch((error) => logLong(error.stack));
  if (defaultLines > LINES_MAX)
    logLong(`TOO LONG: ${defaultLines} lines without --long, but the limit is ${LINES_MAX}`);
  const verdict = report?.ok && defaultLines <= LINES_MAX ? 'held' : 'FAILED';
  const seconds = Math.round((performance.now() - beganMs) / 1_000);
  context.log(`${story.name}: ${verdict}, ${seconds} s, ${defaultLines} lines without --long`);
  if (verdict === 'FAILED') context.log(lines.join('\n'));
  const harm = Object.entries(report?.control ?? {}).map((entry) => entry.join(': '));
  return [verdict, harm.join('; ')];
}
