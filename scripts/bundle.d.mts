export function bundle(): Promise<string | undefined>;
