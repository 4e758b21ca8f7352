/** The help functions that every invocation needs. */
import { nearest } from '../../../base/lib/nearest.ts'
import type { Positional, Subcommand } from './shell.ts'

export const programName = 'roundhouse'
/** Lines longer than this are hard to read, however wide the terminal is. */
const columnsMax = 110
const columnsMin = 40

export function usageOf(subcommand: Subcommand): string {
  const hasOptions = Object.keys(subcommand.options ?? {}).length > 0
  return [
    programName,
    ...subcommand.path,
    ...(subcommand.positionals ?? []).map(label),
    ...(hasOptions ? ['[options]'] : []),
  ].join(' ')
}

/** Returns `: did you mean …?`, or '' if nothing is close. The comparison ignores case. */
export function suggest(word: string, known: readonly string[], prefix = ''): string {
  const byLower = new Map(known.map(each => [each.toLowerCase(), each]))
  const suggestion = known.includes(word) ? word : nearest(word.toLowerCase(), [...byLower.keys()])
  return suggestion === null ? '' : `: did you mean ${prefix}${byLower.get(suggestion) ?? suggestion}?`
}

/** The width of a help page. A terminal that reports a width of 0 gets the traditional default. */
export function pageColumns(columns: number): number {
  return Math.max(columnsMin, Math.min(columns === 0 ? 80 : columns, columnsMax))
}

export function label({ name, kind, choices }: Positional): string {
  if (kind === 'many') return `[${name}...]`
  const words = choices?.join('|') ?? name
  return kind === 'required' ? words : `[${words}]`
}

export const takesCommands = ({ positionals = [] }: Subcommand) =>
  positionals.some(each => each.offers === 'commands')

export const isHelpFlag = (word: string | undefined) => word === '--help' || word === '-h'
export const isVersionFlag = (word: string | undefined) => word === '--version' || word === '-v'

/** The words that end the prompt. */
export const endWords = ['exit', 'quit']
