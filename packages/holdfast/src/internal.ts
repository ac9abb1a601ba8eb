/**
 * **Unstable.** Exports the internals that `@holdfast/etcd` and `@holdfast/byzantine` need. Any
 * release may change these names, which is why those packages require an exactly matching version
 * of the library. Don't import them anywhere else.
 */
export { abortable, linkAbort, onAbort } from './base/abort.ts';
export { backoff } from './base/backoff.ts';
export {
  type Bytes,
  concatBytes,
  EMPTY,
  equalBytes,
  getUint32,
  putUint32,
  text,
  toHex,
  utf8,
} from './base/bytes.ts';
export { crc32c } from './base/checksum.ts';
export { abortAfter, inBackground, sleep, waitAtMost } from './base/clock.ts';
export { SerialQueue } from './base/collections/serial-queue.ts';
export { CLIENT_CERTIFICATE_ADVICE, clientTls, tlsAdvice } from './base/node/client-tls.ts';
export { makeDirectory } from './base/node/directories.ts';
export { type Ed25519Pair, generateEd25519, publicEd25519 } from './base/node/ed25519.ts';
export { httpsGet } from './base/node/https-get.ts';
export { refProcess, unrefProcess } from './base/node/system.ts';
export { readBody } from './base/read-body.ts';
export { parseObject } from './base/text.ts';
export { listenAt } from './cli/address.ts';
export { Command } from './cli/command.ts';
export { readFile } from './cli/files/read-file.ts';
export { saveFile } from './cli/files/save-file.ts';
export { tlsFrom } from './cli/files/tls-files.ts';
export { repeated, wholeNumber } from './cli/options.ts';
export { print, printDocument, printResult } from './cli/output.ts';
export { waitForStopSignal } from './cli/signals.ts';
export type { CommandLine } from './cli/witness.ts';
export { WAIT_OPTIONS, withLimits } from './client/limits.ts';
export { TRY_TIMEOUT_MS } from './client/session/requests.ts';
export { write } from './client/write.ts';
export { lockOfPath } from './guard/grants/declared-lock.ts';
export { checkPlaceholders, matchesLock } from './guard/grants/guard-options.ts';
export { type CallbackScope, createGuard } from './guard/handle.ts';
export {
  type Certificate,
  type Certification,
  type CertifyRequest,
  LEASE_MS_MAX,
  type LeaseClaims,
  SKEW_MS,
} from './model/certification.ts';
export type { PrivateErrorCodes } from './model/errors.ts';
export { errorMessage } from './model/errors.ts';
export type { EtcdHealth } from './model/health.ts';
export { NAME_LENGTH_MAX } from './model/names.ts';
export {
  checkAdvance,
  FIRST_MS,
  TOKENS_PER_MS,
  tokenByClock,
} from './model/new-epoch.ts';
export { checkOptions, type OptionNames } from './model/options.ts';
export { SIGNER_KEY } from './model/signer-key.ts';
export { checkPackageVersion } from './peer.ts';
