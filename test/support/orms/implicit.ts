/**
 * Fixtures for implicit transaction libraries on PostgreSQL and MySQL. Their operations ignore
 * `tx`, as an application's services would. typeorm-transactional patches TypeORM permanently, so
 * add any test file that opens it to `ALONE` in vitest.config.ts.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Transaction } from 'sequelize';
import {
  type Library,
  type Operations,
  openMikroOrm,
  openSequelize,
  openTypeorm,
} from './libraries.ts';

/**
 * Counts data sources to give each a unique name, because both TypeORM libraries register them by
 * name.
 */
let sources = 0;
let usersOfCls = 0;

function ignoreTx(orm: Library, current: () => unknown): Omit<Operations<unknown>, 'transact'> {
  return {
    find: (_, seat) => orm.find(current(), seat),
    sell: (_, sale) => orm.sell(current(), sale),
    raw: (_, text) => orm.raw(current(), text),
    nest: (_, callback) => orm.nest!(current(), callback),
    close: orm.close,
  };
}

export async function openTypeormTransactional(url: string, poolSize: number) {
  const transactional = await import('typeorm-transactional');
  transactional.initializeTransactionalContext();
  const orm = await openTypeorm(url, poolSize);
  const connectionName = `source-${++sources}`;
  transactional.addTransactionalDataSource({ name: connectionName, dataSource: orm.client });
  const injected = orm.client.getRepository(orm.sales);
  const decorated = <T>(method: () => Promise<T>) =>
    transactional.runInTransaction(method, { connectionName });
  const operations: Operations<unknown> = {
    ...ignoreTx(orm, () => orm.client.manager),
    find: (_, seat) => injected.findBy({ seat }),
    sell: (_, sale) => decorated(() => injected.save({ ...sale })),
    transact: (callback) => decorated(() => callback(orm.client.manager)),
  };
  return { ...orm, ...operations, injected, connectionName, options: { context: transactional } };
}

export async function openNestjsCls(url: string, poolSize: number) {
  const { Propagation, TransactionHost } = await import('@nestjs-cls/transactional');
  const { TransactionalAdapterTypeOrm } = await import('@nestjs-cls/transactional-adapter-typeorm');
  const orm = await openTypeorm(url, poolSize);
  const adapter = new TransactionalAdapterTypeOrm({ dataSourceToken: 'source' });
  const host = new TransactionHost<typeof adapter>({
    ...adapter.optionsFactory(orm.client),
    connectionName: `source-${++sources}`,
    enableTransactionProxy: false,
    defaultTxOptions: {},
    extraProviderTokens: [],
  });
  const operations: Operations<unknown> = {
    ...ignoreTx(orm, () => host.tx),
    sell: (_, sale) => host.withTransaction(async () => await orm.sell(host.tx, sale)),
    nest: (_, callback) => host.withTransaction(Propagation.Nested, () => callback(host.tx)),
    transact: (callback) => host.withTransaction(() => callback(host.tx)),
  };
  return { ...orm, ...operations, options: { context: host } };
}

const storage = new AsyncLocalStorage<Record<string, Transaction | null>>();
/**
 * The parts of a cls-hooked namespace that Sequelize uses. The real library's hooks would
 * permanently slow down the process.
 */
const namespace = {
  bind() {},
  run: (callback: () => void) =>
    void storage.run(Object.create(storage.getStore() ?? null), callback),
  get: (key: string) => storage.getStore()?.[key],
  set: (key: string, value: unknown) => Object.assign(storage.getStore()!, { [key]: value }),
};

export async function openSequelizeCls(url: string, poolSize: number) {
  const { Sequelize } = await import('sequelize');
  Sequelize.useCLS(namespace);
  usersOfCls++;
  const orm = await openSequelize(url, poolSize);
  const operations: Operations<unknown> = {
    ...ignoreTx(orm, () => undefined),
    nest: (_, callback) => orm.client.transaction(callback),
    transact: orm.transact,
    close() {
      if (--usersOfCls === 0) Object.assign(Sequelize, { _cls: undefined });
      return orm.close();
    },
  };
  return { ...orm, ...operations };
}

export async function openMikroOrmContext(url: string, poolSize: number) {
  const orm = await openMikroOrm(url, poolSize);
  const { em } = orm.client;
  // Outside a context, MikroORM doesn't allow using its global entity manager, so fork it.
  return { ...orm, ...ignoreTx(orm, () => (em.getContext(false).global ? em.fork() : em)) };
}

/** Opens each library. Pass the returned `options` to `createHoldfast`. */
export const IMPLICIT_ORMS: Readonly<
  Record<string, (url: string, poolSize: number) => Promise<Library & { options?: object }>>
> = {
  'typeorm-transactional': openTypeormTransactional,
  '@nestjs-cls/transactional': openNestjsCls,
  'Sequelize with CLS': openSequelizeCls,
  'MikroORM with its context': openMikroOrmContext,
};
