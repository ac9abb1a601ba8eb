/**
 * The oldest recommended patch release for each etcd minor version. Older releases have known bugs
 * in leases, watches, and access control that a client can't work around. We accept them with a
 * warning.
 */
const OLDEST: Readonly<Record<string, number>> = { '3.5': 33, '3.6': 14, '3.7': 1 };
const ADVICE = 'Upgrade to 3.5.33, 3.6.14, 3.7.1, or newer.';

/** Returns a warning for the operator, or `undefined` if the version is fine. */
export function versionWarning(version: string): string | undefined {
  const [, line = '', patch] = /^(\d+\.\d+)\.(\d+)/.exec(version) ?? [];
  const oldest = OLDEST[line];
  if (oldest !== undefined) {
    return Number(patch) >= oldest ? undefined : `etcd ${version} has known bugs. ${ADVICE}`;
  }
  const [major = 0, minor = 0] = line.split('.').map(Number);
  if (major > 3 || (major === 3 && minor > 7)) return undefined;
  return `etcd ${version || '(unknown version)'} is no longer maintained. ${ADVICE}`;
}

/**
 * Whether the server may report progress before it has sent all earlier events. This is so before 3.4.25 and
 * 3.5.8 (etcd-io/etcd#15220).
 */
export function progressOvertakesEvents(version: string): boolean {
  const [major = 0, minor = 0, patch = 0] = version.split('.').map(Number);
  if (major !== 3) return major < 3;
  return minor < 4 || (minor === 4 && patch < 25) || (minor === 5 && patch < 8);
}
