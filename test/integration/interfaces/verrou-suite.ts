/** Registers verrou's own suite for stores with Vitest. The suite is written for Japa, whose assertions extend Chai's. */
import { randomUUID } from 'node:crypto';
import { registerStoreTestSuite } from '@verrou/core/test_suite';
import { assert, expect, test } from 'vitest';
import { type Client, connect } from '../../../packages/holdfast/src/index.ts';
import { holdfastStore } from '../../../packages/holdfast/src/integrations/verrou.ts';

interface Case {
  readonly title: string;
  readonly run: (context: object) => Promise<void>;
  error?: ErrorConstructor;
}

function listCases(hf?: Client): Case[] {
  const cases: Case[] = [];
  registerStoreTestSuite({
    createStore: () => holdfastStore(hf!).factory(),
    test(title: string, run: Case['run']) {
      const one: Case = { title, run };
      cases.push(one);
      return { throws: (_: string, error: ErrorConstructor) => Object.assign(one, { error }) };
    },
  });
  return cases;
}

/** All cases use the same key, so each gets a namespace. */
export function registerVerrouSuite(getClient: () => Client, skipped: readonly string[]): void {
  const rejects = (work: () => Promise<unknown>, text: string) =>
    expect(work()).rejects.toThrow(text);
  for (const [at, { title, error }] of listCases().entries()) {
    test.skipIf(skipped.includes(title))(title, async () => {
      await using hf = await connect(getClient().engine, { namespace: `${randomUUID()}/` });
      const running = listCases(hf)[at]!.run({ assert: { ...assert, rejects } });
      await (error ? expect(running).rejects.toThrow(error) : running);
    });
  }
}
