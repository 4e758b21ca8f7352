/** The table that `npm run mutate -- --list` prints. */
import { mutations } from './mutations.ts'

export function mutationsTable(): string {
  const rows = mutations.map(({ name, reason }) => `| ${name} | ${reason.replaceAll('|', '\\|')} |`)
  return ['| mutation | what it breaks |', '|---|---|', ...rows].join('\n')
}
