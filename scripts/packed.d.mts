export function pack(): Promise<string>;
export function installPacked(project: string, packages?: readonly string[]): Promise<void>;
