/** **Unstable.** What the library loads from this package: the engine for `etcd://`, and a part of the command `holdfast`. */
import { type EtcdCommandLine, VERSION as LIBRARY_VERSION } from 'holdfast/internal';

export { open, URL_OPTIONS } from './engine/open.ts';

const VERSION = '1.0.0-rc.3';

// Each package accepts every version of the other at install time.
if (VERSION !== LIBRARY_VERSION) {
  throw new Error(
    `it has the version ${VERSION}, and must have that of holdfast, ${LIBRARY_VERSION}`,
  );
}

export const commandLine: EtcdCommandLine = {
  commands: {
    run: () => import('./cli/serve/serve.ts'),
    user: () => import('./cli/accounts/user.ts'),
    role: () => import('./cli/accounts/role.ts'),
    tenant: () => import('./cli/accounts/tenant.ts'),
    demo: () => import('./cli/demo.ts'),
  },
  loadStores: () => import('./cli/stores.ts'),
};
