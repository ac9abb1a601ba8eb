/**
 * The limits that we enforce on a peer. Exceeding a limit closes the connection, unless the limit's
 * comment says that it only affects the stream.
 */

import type { Rate } from '../../base/token-bucket.ts';

export interface Limits {
  /** The longest accepted frame; our SETTINGS_MAX_FRAME_SIZE. */
  readonly frameBytes: number;
  /**
   * Decoded size of a header list (name + value + 32 for each field). Exceeding it resets the
   * stream.
   */
  readonly headerListBytes: number;
  /** Number of fields in a header list. Exceeding it resets the stream. */
  readonly headers: number;
  /** Encoded length of one header block, all its frames together. */
  readonly headerBlockBytes: number;
  /**
   * Decoded size of a header list that counts as an attack (a "header bomb") and closes the
   * connection.
   */
  readonly headerBombBytes: number;
  /** CONTINUATION frames in one header block. */
  readonly continuations: number;
  /** Concurrent streams of the peer. More are refused (REFUSED_STREAM). */
  readonly concurrentStreams: number;
  /** Entries in one SETTINGS frame. */
  readonly settingsEntries: number;
  /**
   * The connection is closed when more unsent bytes than this accumulate, either as control frames or as the data of
   * one stream (not counting its largest piece). If only the sum over all streams exceeds it, the connection stays open
   * and its `ServerSession` reports `isBacklogged`.
   */
  readonly bufferedBytes: number;
  /** Streams that we reset or refuse, or that the peer resets unanswered within a second ("rapid reset"). */
  readonly resets: Rate;
  readonly pings: Rate;
  readonly settings: Rate;
  /** Empty HEADERS and CONTINUATION frames, and empty DATA frames that do not end a stream. */
  readonly emptyFrames: Rate;
  /** Window updates beyond those that are normal for the DATA that we have sent. */
  readonly windowUpdates: Rate;
  /** Frames without effect: PRIORITY, unknown types, frames for closed streams. */
  readonly uselessFrames: Rate;
}

export const DEFAULT_LIMITS: Limits = Object.freeze({
  frameBytes: 16_384,
  headerListBytes: 16_384,
  headers: 128,
  headerBlockBytes: 65_536,
  headerBombBytes: 131_072,
  continuations: 8,
  concurrentStreams: 4_096,
  settingsEntries: 32,
  bufferedBytes: 8_388_608,
  // The burst equals `concurrentStreams`, because a peer may legitimately cancel all of them at once.
  resets: { burst: 4_096, perSecond: 100 },
  pings: { burst: 100, perSecond: 10 },
  settings: { burst: 32, perSecond: 1 },
  emptyFrames: { burst: 100, perSecond: 10 },
  windowUpdates: { burst: 2_000, perSecond: 1_000 },
  uselessFrames: { burst: 4_096, perSecond: 100 },
});
