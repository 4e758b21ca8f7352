export function changedSince(commit: string, cwd: string): string[]
export function touchedTests(changedFiles: readonly string[], testFiles: readonly string[]): string[]
