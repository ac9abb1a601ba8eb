/** The size and hash of a file, as certified by the witnesses. @beta */
export interface FileMetadata {
  readonly path: string;
  readonly sizeBytes: number;
  /** The SHA-256 hash of the file's content, in hex. */
  readonly sha256: string;
}
