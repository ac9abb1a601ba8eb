/**
 * **Unstable.** Provides the `etcd://` lock backend. Holdfast loads this package automatically, so
 * you don't need to import it.
 */
import { checkPackageVersion } from 'holdfast/internal';

export { open } from './backend/open.ts';
export { URL_OPTIONS } from './client/config.ts';
export { readHealth } from './client/health.ts';

const VERSION = '1.0.0-rc.4';

checkPackageVersion('@holdfast/etcd', VERSION);
