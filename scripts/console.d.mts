export function buildConsole(to?: string): Promise<string | undefined>;
