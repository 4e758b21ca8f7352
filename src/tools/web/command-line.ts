import { shellWords } from '../../base/lib/shell-words.ts'

/**
 * A command line for the user's terminal. In a checkout, the CLI finds the cluster of `npm start` by default. Elsewhere the
 * command is installed and needs `--node`.
 */
export function commandLine(words: readonly string[], host: string): string {
  const line = shellWords(words)
  if (isCheckoutHost(host)) return `./roundhouse ${line}`
  return `roundhouse ${line}${words.includes('--help') ? '' : ` --node ${host}`}`
}

export function isCheckoutHost(host: string): boolean {
  return /^(127\.0\.0\.1|localhost):808[0-3]$/.test(host)
}
