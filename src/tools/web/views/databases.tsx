/** The databases in use, with their sizes and limits. */
import { get } from '../api.ts'
import { bytesText, countText } from '../format.ts'
import { Command, ErrorMessage, useLoaded } from '../parts.tsx'
import { Table } from '../table.tsx'

interface Database {
  readonly database: number
  readonly keys: number
  readonly bytes: number
  readonly estimated: boolean
  readonly max_bytes: number
  readonly eviction: string
  readonly evicted_keys: number
}

/** An estimate reads keys in every shard. */
const everyMs = 15_000

export function DatabasesView() {
  const { value, problem } = useLoaded(
    'databases',
    signal => get<{ databases: Database[] }>('/databases', signal),
    everyMs,
  )
  return (
    <>
      <h1>Databases</h1>
      {problem !== null && <ErrorMessage problem={problem} />}
      {value === null ? (
        problem === null && <p class="waiting">Loading…</p>
      ) : (
        <Table
          label="Databases"
          heads={[
            'Database',
            ['Keys', 'number'],
            ['Size', 'number'],
            ['Limit', 'number'],
            'Policy',
            ['Evictions', 'number'],
          ]}
          rows={value.databases.map(each => [
            <a href={`?database=${each.database}#/keys`}>{each.database}</a>,
            countText(each.keys),
            `${each.estimated ? 'about ' : ''}${bytesText(each.bytes)}`,
            each.max_bytes === 0 ? 'none' : bytesText(each.max_bytes),
            each.eviction,
            countText(each.evicted_keys),
          ])}
        />
      )}
      <p>To make a database a cache:</p>
      <p>
        <Command words={['database', 'change', '2', '--max-size', '1GiB', '--eviction', 'allkeys-lru']} />
      </p>
    </>
  )
}
