/**
 * `npm run newer-etcd` runs the etcd tests and `prove etcd-faults` on the etcd in Debian's testing
 * suite, which is newer than the one that `npm test` installs. It doesn't need root or change the
 * system, because apt only downloads the packages, and keeps its own state in `.cache`.
 */
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  renameSync,
  writeFileSync,
} from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { locate } from './packages.mjs';
import { runNode } from './source.mjs';

const FOLDER = resolve('.cache/newer-etcd');
const APT_CONFIG = join(FOLDER, 'apt.conf');
const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg';
const PACKAGES = ['etcd-server', 'etcd-client'];

try {
  process.env.PATH = [fetchEtcd(), process.env.PATH].join(delimiter);
} catch (error) {
  console.error(`Couldn't get etcd from Debian's testing suite: ${error.message}`);
  process.exit(69); // EX_UNAVAILABLE
}
// The tests find etcd with `locate` too, so this is the version that they use.
const [version] = /\d\S+/.exec(run(locate('etcd'), ['--version']));
console.log(`Testing with etcd ${version}.`);
// Run one file at a time. Most of these files start their own etcd and hold short leases in real
// time, so running them together can starve them of CPU time until their leases expire.
process.exitCode =
  (await runNode(['scripts/test.mjs', 'etcd', '--no-file-parallelism'])) ||
  (await runNode(['scripts/run.mjs', 'prove', 'etcd-faults']));
console.log(`\nFinished with etcd ${version} (exit code ${process.exitCode}).`);

/** Downloads the current packages unless they're cached, and returns their folder of programs. */
function fetchEtcd() {
  configureApt(findMirror());
  // If the mirror is unreachable, apt prints a warning and keeps its previous index.
  run('apt-get', ['-c', APT_CONFIG, '-qq', 'update']);
  const description = run('apt-cache', ['-c', APT_CONFIG, 'show', PACKAGES[0]]);
  const unpacked = join(FOLDER, /^Version: (?:\d+:)?(.+)/m.exec(description)[1]);
  if (!existsSync(unpacked)) download(unpacked);
  return join(unpacked, 'usr/bin');
}

/** Finds Debian's archive among apt's sources. Other repositories don't have an `-updates` suite. */
function findMirror() {
  const query = ['indextargets', '--no-release-info', '--format', '$(REPO_URI) $(RELEASE)'];
  const sources = existsSync(KEYRING) ? run('apt-get', query) : '';
  const [mirror] = /^\S+(?= \w+-updates$)/m.exec(sources) ?? [];
  if (mirror) return mirror;
  throw new Error(
    "apt isn't configured with a Debian mirror. Put your own etcd and etcdctl on the PATH instead, and run `npm test -- etcd` and `npm run prove -- etcd-faults`.",
  );
}

/** Keeps the system's settings, such as its proxy, but replaces its sources, state, and hooks. */
function configureApt(mirror) {
  mkdirSync(join(FOLDER, 'lists/partial'), { recursive: true });
  writeFileSync(
    join(FOLDER, 'sources.list'),
    `deb [signed-by=${KEYRING}] ${mirror} testing main\n`,
  );
  writeFileSync(
    APT_CONFIG,
    `#clear APT::Update;
#clear APT::Default-Release;
APT::Sandbox::User "root"; // The _apt user may not be able to write to the checkout.
Dir::Etc::SourceList "${FOLDER}/sources.list";
Dir::Etc::SourceParts "/dev/null";
Dir::State "${FOLDER}";
Dir::State::status "/dev/null";
Dir::Cache "${FOLDER}";
`,
  );
}

/** Unpacks into a temporary folder first, so that an interrupted download isn't cached. */
function download(unpacked) {
  console.error(`Downloading ${PACKAGES.join(' and ')} into ${unpacked}…`);
  using folder = mkdtempDisposableSync(join(FOLDER, 'download-'));
  run('apt-get', ['-c', APT_CONFIG, '-qq', 'download', ...PACKAGES], folder.path);
  for (const file of readdirSync(folder.path)) run('dpkg-deb', ['-x', file, 'files'], folder.path);
  renameSync(join(folder.path, 'files'), unpacked);
}

function run(command, args, cwd) {
  const stdio = ['ignore', 'pipe', 'inherit'];
  return execFileSync(command, args, { cwd, stdio, encoding: 'utf8', timeout: 300_000 });
}
