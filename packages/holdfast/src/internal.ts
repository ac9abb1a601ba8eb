/**
 * **Unstable.** What `@holdfast/etcd` needs of the library beyond its public interface. Any release may change these names,
 * which is why that package asks for exactly its own version of the library. Do not import them elsewhere.
 */
export {
  abortable,
  type Ending,
  endOf,
  type LinkedAbort,
  linkAbort,
  onAbort,
} from './base/abort.ts';
export { allocate, copyBytes, writeBytes } from './base/allocate.ts';
export { backOff } from './base/backoff.ts';
export {
  type Bytes,
  binaryString,
  compareBytes,
  concatBytes,
  decodeBase64,
  EMPTY,
  equalBytes,
  fromBinaryString,
  getInt64,
  getUint32,
  getUint48,
  putInt64,
  putUint32,
  putUint48,
  text,
  toHex,
  utf8,
} from './base/bytes.ts';
export { crc32c } from './base/checksum.ts';
export { abortAfter, inBackground, sleep, waitAtMost } from './base/clock.ts';
export { type Link, LinkedList } from './base/collections/linked-list.ts';
export { IN_ORDER, type QueueKey, RoundRobin } from './base/collections/round-robin.ts';
export { SerialQueue } from './base/collections/serial-queue.ts';
export { type Deferred, deferred } from './base/deferred.ts';
export { CLIENT_CERTIFICATE_ADVICE, clientTls, tlsAdvice } from './base/node/client-tls.ts';
export { collectors, type Labels, type Reading, SECONDS_BUCKETS } from './base/node/collectors.ts';
export { generateEd25519 } from './base/node/ed25519.ts';
export { httpsGet } from './base/node/https-get.ts';
export { removeDeadSocket } from './base/node/local-socket.ts';
export { programName } from './base/node/program-name.ts';
export { refProcess, unrefProcess } from './base/node/system.ts';
export { SharedReads } from './base/shared-reads.ts';
export { escapeControls, parseObject } from './base/text.ts';
export type { Span } from './base/tracer.ts';
export { withoutCredentials } from './base/url.ts';
export { hostAndPort } from './cli/address.ts';
export { Command } from './cli/command.ts';
export type { EtcdCommandLine } from './cli/etcd-package.ts';
export { type CertificateFiles, tlsFrom } from './cli/files/tls-files.ts';
export { duration, flagOf, JSON_OPTION, oneOf, wholeNumber } from './cli/options.ts';
export { print, printMessage, printPrompt } from './cli/output.ts';
export { waitForStopSignal } from './cli/signals.ts';
export { databaseOf, isDirectory, serverUrl } from './cli/stores.ts';
export { toProblem } from './http/locks/problems.ts';
export { ConcurrencyLimit, cancelledBy } from './model/concurrency-limit.ts';
export type { PrivateErrorCodes } from './model/errors.ts';
export { AUTHORITY_NAME_LENGTH_MAX } from './model/grant.ts';
export {
  checkRaise,
  HISTORY_NUMBER_MAX,
  historyNumberByClock,
  REVISION_MAX,
  revisionAfterLoss,
  revisionByClock,
} from './model/new-history.ts';
export { checkOptions, type OptionNames } from './model/options.ts';
export {
  isKeyId,
  NAME_LENGTH_MAX,
  SEAL_LIFE_MS_MAX,
  type SealClaims,
  writeSeal,
} from './model/seal.ts';
export { SEAL_KEYS_PATH, writeSealKeys } from './model/seal-keys.ts';
export { VERSION } from './model/version.ts';
export type { DemoButtons } from './operator/console/call.ts';
export { CONSOLE_HEADER } from './operator/console/protocol.ts';
export { consoleSite } from './operator/console/site.ts';
export { findStores } from './operator/stores.ts';
export { type BackupEntry, backupTooSlow, encodeBackup, readEntries } from './storage/backup.ts';
export { pathOf } from './storage/directory-url.ts';
export { ownedElsewhere, storageFailed } from './storage/file/errors.ts';
export type { Format, KnownHistory } from './storage/file/format.ts';
export { type OpenedStore, type OpenStoreOptions, openStore } from './storage/file/open-store.ts';
export { NO_RECORD, readProgressFile } from './storage/file/progress-file.ts';
export { defaultQuotaBytes, parseQuota } from './storage/quota.ts';
export { storeStoppedError } from './storage/stopped.ts';
export { OrderedTable } from './storage/table/ordered-table.ts';
export { KEY_BYTES_MAX } from './storage/table/record-heap.ts';
export type { Snapshot, Store, Table, TableReader } from './storage/table.ts';
