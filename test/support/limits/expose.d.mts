export function exposeLimits(file: string, source: string): string
