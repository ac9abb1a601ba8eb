// Loads Medusa's locking and inventory modules with a shared pool, just as Medusa's server does.
import { fileURLToPath } from 'node:url';
import { MedusaApp } from '@medusajs/framework/modules-sdk';
import type { IInventoryService, ILockingModule } from '@medusajs/framework/types';
import { ModulesSdkUtils } from '@medusajs/framework/utils';

const database = { clientUrl: process.env.DATABASE_URL };
const connection = ModulesSdkUtils.createPgConnection(database);
const provider = fileURLToPath(import.meta.resolve('./provider.ts'));

export const medusa = await MedusaApp({
  sharedResourcesConfig: { database },
  injectedDependencies: { __pg_connection__: connection },
  modulesConfig: {
    inventory: { resolve: '@medusajs/inventory' },
    locking: {
      resolve: '@medusajs/locking',
      options: { providers: [{ id: 'holdfast', resolve: provider, is_default: true }] },
    },
  },
});

export const inventory = medusa.modules.inventory as unknown as IInventoryService;
export const locking = medusa.modules.locking as unknown as ILockingModule;

export async function close() {
  await medusa.onApplicationShutdown();
  await connection.destroy();
}
