/**
 * A process that appends a word to the string under the lock, and pauses at a given step. It never
 * notices when it loses the lock.
 */

import {
  connect,
  HoldfastError,
  type LockClient,
} from '../../../../packages/holdfast/src/index.ts';
import { FORMS, LOCK, type Text } from './forms.ts';
import { runWorker } from './worker.ts';

/** How many words the string keeps. The checks only look for the last two updates. */
const WORDS_KEPT = 5;

const locks = await connect(process.env.BACKEND_URL!, { ttl: '5m', log: () => {} });
let text: Text;
let step = (_name: string): void => {};
/**
 * The outcome that the guard itself reported. We prefer it because the lock client reports every failure
 * as `unknown`, in case the callback had other side effects, and ours has none.
 */
let outcome: string | undefined;
let beforeFence = async (): Promise<void> => {};

/**
 * A lock client whose grants always claim to be held, so that only the resource can reject them.
 */
const unaware = {
  reportRejection() {},
  createLock: () => ({
    use: (callback: (grant: object, begin: () => void) => Promise<unknown>) =>
      locks.createLock(LOCK).use(async (grant, begin) => {
        const held = { ...grant.toJSON(), ensureHeld() {}, signal: new AbortController().signal };
        await beforeFence();
        step('acquired');
        await callback(held, begin).catch((error: HoldfastError) => {
          outcome = error.outcome;
          throw error;
        });
        step('finished');
      }, {}),
  }),
} as unknown as LockClient;

await runWorker({
  open: async (_, { form, address }) => {
    text = await FORMS[String(form)]!.open(String(address), unaware, (name) => step(name));
    return {};
  },
  peek: async () => ({ text: await text.peek() }),
  add: async ({ pause }, { word, stopAt, readsFirst }) => {
    const steps: string[] = [];
    let unfenced: string | undefined;
    outcome = undefined;
    beforeFence = async () => {
      if (readsFirst) unfenced = await text.peek();
      step = (name) => {
        if (steps.push(name) - 1 === stopAt) pause();
      };
    };
    try {
      await text.update((fenced) => {
        step('read');
        return [...(unfenced ?? fenced).split(' ').slice(-WORDS_KEPT), word].join(' ');
      });
      return { outcome: 'acknowledged', steps: steps.join(', ') };
    } catch (error) {
      if (!HoldfastError.is(error)) throw error;
      return { outcome: outcome ?? error.outcome, code: error.code, message: error.message };
    } finally {
      step = () => {};
    }
  },
});
