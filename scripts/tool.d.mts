export function tool(name: string, ...args: readonly string[]): Promise<string | undefined>;
