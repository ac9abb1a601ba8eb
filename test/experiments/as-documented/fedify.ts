/**
 * Installs Fedify from npm, and runs its unmodified `testMessageQueue` suite against
 * `examples/fedify-queue` and the package tarball. The control is the same adapter without the
 * ordering key, which must deliver messages out of order.
 */
import type { Experiment } from '../../../scripts/experiment.ts';
import { story } from './examples/fedify-queue.ts';
import { checkTypes } from './examples/support/folders.ts';
import { POSTGRES_NEEDS } from './examples/support/services.ts';

export const experiment: Experiment = {
  about: "a queue built on the public API passes Fedify's own suite, including ordering keys",
  needs: POSTGRES_NEEDS,
  async run(context) {
    const { ok, results, control } = await story.run({ ...context, long: true });
    const typeErrors = await checkTypes(context.scratch, [story.name]);
    if (typeErrors) context.log(typeErrors);
    const compiles = typeErrors === undefined;
    return { ok: ok && compiles, results: { ...results, compiles }, control };
  },
};
