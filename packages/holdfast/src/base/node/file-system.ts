/**
 * Detects temporary file systems, and shared ones that several machines can mount at once. On a
 * shared file system, a local socket can't tell us whether a process on another machine is alive.
 */
import { type BigIntStats, realpathSync, statfsSync, statSync } from 'node:fs';

/** Network and cluster file systems by magic number (`statfs`). */
const SHARED_FILE_SYSTEMS: ReadonlyMap<number, string> = new Map([
  [0x6969, 'NFS'],
  [0x517b, 'SMB'],
  [0xff534d42, 'CIFS'],
  [0xfe534d42, 'SMB2'],
  [0x01021997, '9P'],
  [0x00c36400, 'Ceph'],
  [0x0bd00bd0, 'Lustre'],
  [0x5346414f, 'AFS'],
  [0x6b414653, 'AFS'],
  [0x01161970, 'GFS2'],
  [0x7461636f, 'OCFS2'],
  [0x73757245, 'Coda'],
  [0x564c, 'NCP'],
  [0x47504653, 'GPFS'],
  [0x19830326, 'BeeGFS'],
  [0x20030528, 'OrangeFS'],
  [0xaad7aaea, 'PanFS'],
  [0x786f4256, 'a VirtualBox shared folder'],
  [0xbacbacbc, 'a VMware shared folder'],
]);
const FUSE = 0x65735546;

/** Linux file systems that only one machine can use at a time. */
const LOCAL_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0xef53, // ext2, ext3, ext4
  0x58465342, // XFS
  0x9123683e, // Btrfs
  0x2fc12fc1, // ZFS
  0xf2f52010, // F2FS
  0xca451a4e, // bcachefs
  0x3153464a, // JFS
  0x52654973, // ReiserFS
  0x3434, // NILFS2
  0x24051905, // UBIFS
  0x72b6, // JFFS2
  0x01021994, // tmpfs
  0x858458f6, // ramfs
  0x794c7630, // overlayfs
  0x61756673, // AUFS
  0xf15f, // eCryptfs
  0x4d44, // FAT
  0x2011bab0, // exFAT
  0x5346544e, // NTFS
  0x7366746e, // NTFS3
  0x4244, // HFS
  0x482b, // HFS+
  0x4858, // HFSX
  0x4253584e, // APFS
  0x15013346, // UDF
  0x53464846, // WSL 1 root file system
]);

const RESTART = 'which is wiped when the machine restarts';
const TEMPORARY_FILE_SYSTEMS: ReadonlyMap<number, string> = new Map([
  [0x01021994, `tmpfs, ${RESTART}`],
  [0x858458f6, `ramfs, ${RESTART}`],
  [0x794c7630, 'overlayfs, which is wiped when a container is replaced'],
]);

export interface SharedFileSystem {
  /** The file system's name, if it's designed to be shared between machines. */
  readonly shared?: string;
  /** The file system's name, if we can't tell whether it's local or shared. */
  readonly doubtful?: string;
}

export function sharedFileSystem(
  path: string,
  type: number = statfsSync(path).type,
): SharedFileSystem {
  // This also catches mapped drives, whose real path has the form `\\server\share`.
  if (process.platform === 'win32' && realpathSync.native(path).startsWith('\\\\')) {
    return { shared: 'a network share' };
  }
  const magic = type >>> 0;
  const shared = SHARED_FILE_SYSTEMS.get(magic);
  if (shared) return { shared };
  if (magic === FUSE) return { doubtful: 'FUSE' };
  // The magic numbers are Linux-specific.
  if (process.platform !== 'linux' || LOCAL_FILE_SYSTEMS.has(magic)) return {};
  return { doubtful: `an unknown file system (type 0x${magic.toString(16)})` };
}

/** If the path is on a temporary file system, returns its name and when it gets wiped. */
export function temporaryFileSystem(
  path: string,
  type: number = statfsSync(path).type,
): string | undefined {
  // The magic numbers are Linux-specific.
  return process.platform === 'linux' ? TEMPORARY_FILE_SYSTEMS.get(type >>> 0) : undefined;
}

/**
 * Returns a string that distinguishes a file from copies: its inode and, if known, creation time.
 */
export function fileIdentity({ ino, birthtimeNs }: BigIntStats): string {
  return `${ino} ${hasCreationTimes() ? birthtimeNs : 0n}`;
}

/**
 * Returns whether file creation times are reliable. Without the `statx` system call, Node.js
 * reports the last change time instead. We can detect that by checking `/proc`, which has no real
 * creation time.
 */
function hasCreationTimes(): boolean {
  // On Windows, any program can set the creation time, and Wine reports the last change time. The
  // inode is enough there, because NTFS doesn't reuse inodes quickly.
  if (process.platform === 'win32') return false;
  if (process.platform !== 'linux') return true;
  return !statSync('/proc/self', { throwIfNoEntry: false })?.birthtimeMs;
}
