/**
 * **Unstable.** Provides the `etcd://` lock backend. Holdfast loads this package automatically, so
 * you don't need to import it.
 */
import { checkPackageVersion } from 'holdfast/internal';

export { readHealth } from './backend/health.ts';
export { open, URL_OPTIONS } from './backend/open.ts';

const VERSION = '1.0.0-rc.4';

checkPackageVersion('@holdfast/etcd', VERSION);
