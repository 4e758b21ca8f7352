/** The deliberate bugs as a table, for `npm run mutate -- --list` and docs/internals/testing.md. */
import { mutations } from './mutations.ts'

export function mutationsTable(): string {
  const rows = mutations.map(({ name, why }) => `| ${name} | ${why.replaceAll('|', '\\|')} |`)
  return ['| bug | what is wrong |', '|---|---|', ...rows].join('\n')
}
