/**
 * **Unstable.** Provides the `etcd://` backend and the `holdfast server` commands. Holdfast loads
 * this package automatically, so you don't need to import it.
 */
import { checkPackageVersion, type EtcdCommandLine } from 'holdfast/internal';

export { open, URL_OPTIONS } from './backend/open.ts';

const VERSION = '1.0.0-rc.4';

checkPackageVersion('@holdfast/etcd', VERSION);

export const commandLine: EtcdCommandLine = {
  commands: {} as never,
  loadStores: () => import('./cli/stores.ts') as never,
};
