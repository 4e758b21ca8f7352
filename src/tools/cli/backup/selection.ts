/** The flags with which `restore` and `import` select and rename data. */
import type { Choice } from '../../../backup/restore/filter.ts'
import { type Input, type OptionSpec, UsageError } from '../core/shell.ts'
import { Matches } from './matches.ts'

export const selectionOptions: Readonly<Record<string, OptionSpec>> = {
  keys: { kind: 'boolean', describe: 'Only keys and geo objects; streams stay as they are' },
  prefix: { kind: 'list', describe: 'Only keys with this prefix' },
  stream: { kind: 'list', describe: 'Only this stream', elsewhere: ['streams', 'topic'] },
}

/** A choice with the record of what it has matched. */
export interface Selected extends Choice {
  readonly matches: Matches
}

/** `database` selects the keys of one database. Throws UsageError. */
export function choiceOf({ options }: Input, database?: number): Selected {
  const list = (name: string) => [options[name] ?? []].flat().map(String)
  const [prefixes, streams, excluded] = [list('prefix'), list('stream'), list('exclude')]
  const as = options.as === undefined ? null : String(options.as)
  if (as !== null && Math.max(prefixes.length, database === undefined ? 0 : 1) + streams.length !== 1)
    throw new UsageError(['--as requires exactly one --prefix or --stream'])
  const hasKeys = options.keys === true
  if (as !== null && hasKeys && streams.length > 0)
    throw new UsageError(['--as cannot rename a stream beside --keys'])
  if (excluded.includes('')) throw new UsageError(['--exclude is empty, which would exclude every key'])
  const choice = { hasKeys, database, prefixes, streams, as, excluded }
  const matches = new Matches({ ...choice, databases: database === undefined ? [] : [database] })
  return { ...choice, matches, onKey: matches.onKey }
}

export const reorderOption = {
  'reorder-events': {
    kind: 'boolean',
    describe: "Proceed even if an object's later fence events go to another partition than its earlier ones",
  },
} as const
