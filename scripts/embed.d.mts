export function embeddedModules(): Map<string, string>;
