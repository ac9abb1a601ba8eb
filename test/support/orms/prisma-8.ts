/** Opens a Prisma 8 client. Its contract is written in TypeScript, so nothing has to be generated. */
import {
  autoincrement,
  defineContract,
  postgres15,
  postgresDriver,
} from '@prisma/orm-postgres/contract-builder';
import postgres, {
  type PostgresBindingOptions,
  type PostgresOptionsBase,
} from '@prisma/orm-postgres/runtime';

const contract = defineContract(
  { requiredCapabilities: [...postgres15, ...postgresDriver] },
  ({ field, model, type }) => ({
    models: {
      Sale: model('Sale', {
        fields: {
          id: field.column(type.Int()).id().default(autoincrement()),
          seat: field.column(type.String()),
          customer: field.column(type.String()),
        },
      }).sql({ table: 'sales' }),
    },
  }),
);

/** The tests create their tables with SQL, so Prisma would warn that the database has no signature. */
const log = { info() {}, warn() {}, error() {} };

export type Prisma8Options = PostgresBindingOptions & PostgresOptionsBase;
export type Prisma8 = ReturnType<typeof createPrisma8>;

export function createPrisma8(options: Prisma8Options) {
  return postgres({ contract, log, ...options });
}

export function toPlan({ raw }: Pick<Prisma8, 'raw'>, statement: string) {
  return raw
    .sql(Object.assign([statement], { raw: [statement] }))
    .affectedCount()
    .build();
}
