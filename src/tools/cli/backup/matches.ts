/**
 * Notices the parts of a selection that match nothing. That can be right, so it is a warning. But a prefix or name with a `*`
 * was meant as a pattern, and then the subcommand has not done what was asked, and fails.
 */
import type { Choice } from '../../../backup/restore/filter.ts'
import { nearest } from '../../../base/lib/nearest.ts'
import { exitCodes, type Output } from '../core/shell.ts'

interface Selection extends Pick<Choice, 'hasKeys' | 'prefixes' | 'excluded' | 'streams'> {
  readonly databases?: readonly number[]
}

export interface Unmatched {
  readonly text: string
  readonly isError: boolean
}

const namesShown = 5
const namesMax = 10_000

/** Why a prefix or a name may match nothing, judging by its spelling. */
function spellingOf(text: string, flag: string): string | null {
  const start = text.replace(/[*?[].*/s, '')
  if (start !== text)
    return flag === 'stream'
      ? 'it takes a name, not a pattern'
      : `it takes a prefix, not a pattern; try --${flag} '${start}'`
  if (text.includes(',')) return `it takes one value; repeat --${flag} for each`
  return /^[\s'"]|[\s'"]$/.test(text) ? 'its quotes or spaces count as part of it' : null
}

/** Why the name of --stream matches none of the source's streams. */
export const streamsHint = (name: string, known: readonly string[]) =>
  spellingOf(name, 'stream') ?? similarTo(name, known)

export function similarTo(name: string, known: readonly string[]): string {
  const similar = known.find(each => each.toLowerCase() === name.toLowerCase()) ?? nearest(name, known)
  if (similar !== null) return `did you mean ${similar}?`
  const more = known.length > namesShown ? ` and ${known.length - namesShown} more` : ''
  return `the source has ${known.length === 0 ? 'none' : known.slice(0, namesShown).join(', ') + more}`
}

export class Matches {
  private readonly selection: Selection
  private readonly excluded: readonly Buffer[]
  /** What has matched nothing yet. A prefix has the reason why a key that starts with it was not selected. */
  private readonly prefixes: Map<Buffer, string | null>
  private readonly exclusions: Set<Buffer>
  private readonly databases: Set<number>
  private readonly streams: Set<string>
  private readonly otherStreams = new Set<string>()
  private readonly usedDatabases = new Set<number>()
  private hasKey = false

  constructor(selection: Selection) {
    const { prefixes, excluded = [], streams, databases = [] } = selection
    this.selection = selection
    this.excluded = excluded.map(each => Buffer.from(each))
    const all = prefixes.length === 0 && excluded.length > 0 ? [''] : prefixes
    this.prefixes = new Map(all.map(each => [Buffer.from(each), null]))
    this.exclusions = new Set(this.excluded)
    this.databases = new Set(databases)
    this.streams = new Set(streams)
  }

  /** Takes each key of the source, whether it is selected or not. */
  readonly onKey = (name: Uint8Array, database: number): void => {
    this.hasKey = true
    if (this.prefixes.size + this.exclusions.size + this.databases.size === 0) return
    const has = (prefix: Buffer) => prefix.every((byte, i) => name[i] === byte)
    const { databases = [] } = this.selection
    this.usedDatabases.add(database)
    this.databases.delete(database)
    for (const prefix of this.exclusions) if (has(prefix)) this.exclusions.delete(prefix)
    for (const prefix of this.prefixes.keys()) {
      if (!has(prefix)) continue
      if (databases.length > 0 && !databases.includes(database))
        this.prefixes.set(prefix, `database ${database} has such keys`)
      else if (this.excluded.some(has)) this.prefixes.set(prefix, '--exclude covers all such keys')
      else this.prefixes.delete(prefix)
    }
  }

  onStream(name: string): void {
    if (!this.streams.delete(name) && this.streams.size > 0 && this.otherStreams.size < namesMax)
      this.otherStreams.add(name)
  }

  /** Takes back the claims about keys, for a run that does not see them all. */
  skipKeys(): void {
    this.hasKey = true
    for (const each of [this.prefixes, this.exclusions, this.databases]) each.clear()
  }

  /** `item` is what the prefixes select. */
  unmatched(item = 'key'): Unmatched[] {
    const of = (flag: string, text: string, what: string, why: string): Unmatched => ({
      text: `--${flag} ${JSON.stringify(text)} matches no ${what}: ${why}`,
      isError: text.includes('*'),
    })
    const ofPrefix = (flag: string, prefix: Buffer, why: string | null = null) => {
      const text = String(prefix)
      return of(flag, text, item, why ?? spellingOf(text, flag) ?? 'check its spelling and case')
    }
    const used = [...this.usedDatabases].sort((a, b) => a - b).join(', ')
    const warning = (text: string) => ({ text, isError: false })
    return [
      ...(this.selection.hasKeys === true && !this.hasKey
        ? [warning('--keys matches no key: the source has none')]
        : []),
      ...Array.from(this.databases, each =>
        warning(`--database ${each} matches no key${used && `: the source has keys in database ${used}`}`),
      ),
      ...[...this.prefixes].flatMap(([prefix, why]) => {
        if (this.selection.prefixes.length > 0) return [ofPrefix('prefix', prefix, why)]
        return why === null ? [] : [warning(`--exclude leaves no ${item}`)]
      }),
      ...Array.from(this.hasKey ? this.exclusions : [], prefix => ofPrefix('exclude', prefix)),
      ...Array.from(this.streams, name =>
        of('stream', name, 'stream', streamsHint(name, [...this.otherStreams])),
      ),
    ]
  }
}

export const unmatchedText = (unmatched: readonly Unmatched[]) =>
  unmatched.map(({ text, isError }) => `${isError ? 'error' : 'warning'}: ${text}\n`).join('')

/** Prints what has matched nothing, and returns the exit status. */
export function reportMatches(matches: Matches, stderr: Output, status: number = exitCodes.done): number {
  const unmatched = matches.unmatched()
  if (unmatched.length > 0) stderr.write(unmatchedText(unmatched))
  return unmatched.some(({ isError }) => isError) ? exitCodes.failed : status
}
