/** The interactive transactions of Prisma, which lends no connection. */
import type { Foreign } from './foreign.ts';

/** The guard has limits of its own. Those of Prisma, 2 s and 5 s, would end the wait for a paused holder too early. */
const NO_LIMITS = { maxWait: 2 ** 31 - 1, timeout: 2 ** 31 - 1 };

/** Each operation of `tx` goes through `intercept`. Only raw queries have a text. */
export function transactWithPrisma<T>(
  prisma: Foreign,
  intercept: (text: string | undefined, send: () => Promise<unknown>) => Promise<unknown>,
  run: (tx: Foreign) => Promise<T>,
): Promise<T> {
  const $allOperations = ({ args, query }: Foreign) =>
    intercept(args?.strings?.join(' ') ?? args?.sql ?? args?.[0]?.sql ?? args?.[0], async () =>
      query(args),
    );
  return prisma.$extends({ query: { $allOperations } }).$transaction(run, NO_LIMITS);
}
