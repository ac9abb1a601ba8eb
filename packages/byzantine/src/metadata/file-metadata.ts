/** The size and hash of a file, as certified by the witnesses. @beta */
export interface FileMetadata {
  readonly path: string;
  readonly sizeBytes: number;
  /** The hash of the content, in hex. */
  readonly sha256: string;
}
