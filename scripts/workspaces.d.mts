export interface EntryPoint {
  readonly name: string;
  readonly source: string;
  readonly types: string;
}

export interface Package {
  readonly folder: string;
  readonly entryPoints: readonly EntryPoint[];
  readonly manifest: {
    readonly name: string;
    readonly version: string;
    readonly description: string;
    readonly bin?: Readonly<Record<string, string>>;
    readonly exports: Readonly<Record<string, Readonly<Record<string, unknown>> | string>>;
    readonly dependencies: Readonly<Record<string, string>>;
    readonly peerDependencies: Readonly<Record<string, string>>;
  };
}

export const LIBRARY: Package;
export const ETCD: Package;
export const BYZANTINE: Package;
export const OPTIONAL: readonly Package[];
export const PUBLISHED: readonly Package[];
export const ENTRY_POINTS: readonly EntryPoint[];
export const PUBLIC_ENTRY_POINTS: readonly EntryPoint[];
