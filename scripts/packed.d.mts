import type { Package } from './workspaces.mjs';

export function pack(which?: Package): Promise<string>;
export function installPacked(project: string, packages?: readonly string[]): Promise<void>;
