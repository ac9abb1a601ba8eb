export function buildDeclarations(...flags: string[]): Promise<string | undefined>;
