/** Compiles a sample program against a generated Prisma client. */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { generatePrisma } from '#support/orms/prisma.ts';

const PROGRAM = `
import { createHoldfast } from 'holdfast/postgres';
import type { Prisma, PrismaClient } from './client.ts';

declare const prisma: PrismaClient;
declare const book: (tx: Prisma.TransactionClient) => Promise<void>;
const holdfast = await createHoldfast(prisma);
await holdfast.withLock('a', book);
(await holdfast.withLock('a', (tx) => tx.sale.findMany()))[0]!.seat satisfies string;
// @ts-expect-error
await holdfast.withLock('a', (tx) => tx.sale.findMany({ where: { row: 1 } }));
// @ts-expect-error
await holdfast.withLock('a', (tx) => createHoldfast(tx));

const extended = await createHoldfast(prisma.$extends({ result: { sale: { price: { compute: () => 5 } } } }));
(await extended.withLock('a', (tx) => tx.sale.findMany()))[0]!.price satisfies number;
// @ts-expect-error
await extended.withLock('a', (tx) => tx.$disconnect());
`;

/** Returns `ok`, or the compiler's messages. */
export function checkPrismaTypes(): string {
  const folder = generatePrisma();
  const project = { extends: '../../tsconfig.json', include: [], files: ['program.ts'] };
  writeFileSync(`${folder}/program.ts`, PROGRAM);
  writeFileSync(`${folder}/types.json`, JSON.stringify(project));
  const { status, stdout } = spawnSync('node_modules/.bin/tsc', ['-p', `${folder}/types.json`]);
  return status === 0 ? 'ok' : String(stdout);
}
