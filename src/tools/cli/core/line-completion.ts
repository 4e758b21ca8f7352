/** Completes the word before the cursor at the prompt. */
import { type CompletionTable, offerOf } from './completion.ts'
import { endWords } from './usage.ts'

/** Returns the completions for the last word of `line`, and that word, as readline expects. */
export function completeLine(table: CompletionTable, line: string): [string[], string] {
  const words = line.trimStart().split(/\s+/)
  const typed = words.pop() ?? ''
  const hits = [...new Set(offered(table, words, typed))].filter(each => each.startsWith(typed))
  return [hits.length === 1 ? [`${hits[0]} `] : hits, typed]
}

function offered(table: CompletionTable, words: readonly string[], typed: string): readonly string[] {
  // Commands may be typed in uppercase or lowercase.
  const inCase = (names: readonly string[]) =>
    /^[a-z]/.test(typed) ? names.map(each => each.toLowerCase()) : names
  const [first] = words
  if (first === undefined) return [...table.first, ...inCase(table.commands), ...endWords]
  const path = table.groups.includes(first) ? words.slice(0, 2) : words.slice(0, 1)
  const subcommand = table.subcommands.find(each => each.name === path.join(' '))
  if (subcommand === undefined) {
    if (words.length > 1) return []
    return table.subcommands
      .filter(each => each.name.startsWith(`${first} `))
      .map(each => each.name.slice(first.length + 1))
  }
  const option = subcommand.options.find(each => each.takesValue && isSpelled(each, words.at(-1)!))
  if (option !== undefined) return option.spec.choices ?? []
  if (typed.startsWith('-')) return subcommand.options.map(each => `--${each.long}`)
  const index = words.length - path.length
  const positional = subcommand.positionals[index] ?? subcommand.positionals.at(-1)
  if (positional === undefined || (index >= subcommand.positionals.length && positional.kind !== 'many'))
    return []
  const offer = offerOf(table, positional)
  if (offer?.kind !== 'words') return []
  return offer.isUpper ? inCase(offer.words) : offer.words
}

function isSpelled(option: { readonly long: string; readonly letter: string | null }, word: string): boolean {
  return word === `--${option.long}` || (option.letter !== null && word === `-${option.letter}`)
}
