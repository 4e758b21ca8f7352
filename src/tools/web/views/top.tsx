/** The hottest keys, partitions or clients of a shard. The nodes sample only while this is visible. */
import { useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import type { TopJson, TopRowJson } from '../../../base/api/json/top.ts'
import { type TopSort, topSorts } from '../../../base/api/top.ts'
import { get, selectedDatabase } from '../api.ts'
import { bytesText, countText, latencyText } from '../format.ts'
import { ErrorMessage, useLoaded } from '../parts.tsx'
import { Table } from '../table.tsx'
import { keyAddress, textOf } from '../text.ts'

const heads = { key: 'Key', partition: 'Partition', client: 'Client' } as const
/** The pause between two samples. */
const everyMs = 2_000
const calledNodesMax = 3

export function Hottest({ shard }: { readonly shard: number }) {
  const [sort, setSort] = useState<TopSort>(topSorts[0])
  return (
    <>
      <p>
        <select
          aria-label="Ranking"
          value={sort}
          onChange={event => setSort(event.currentTarget.value as TopSort)}
        >
          {topSorts.map(each => (
            <option key={each} value={each}>
              Rank by {each}
            </option>
          ))}
        </select>
      </p>
      <Ranking by="key" sort={sort} shard={shard} />
      <Ranking by="partition" sort={sort} shard={shard} />
      <Ranking by="client" sort={sort} shard={shard} />
    </>
  )
}

interface RankingProps {
  readonly by: keyof typeof heads
  readonly sort: TopSort
  readonly shard: number
}

function Ranking({ by, sort, shard }: RankingProps) {
  const path = `/top?by=${by}&sort=${sort}&shard=${shard}&limit=5&duration=2s`
  const { value: top, problem } = useLoaded(path, signal => get<TopJson>(path, signal), everyMs)
  const title = `Hottest ${by}s`
  return (
    <section>
      <h2>{title}</h2>
      {problem !== null && <ErrorMessage problem={problem} />}
      {top === null && problem === null && <p class="caption">Sampling…</p>}
      {top?.rows.length === 0 && <p class="caption">No {by} is active.</p>}
      {top !== null && top.rows.length > 0 && (
        <Table
          label={title}
          heads={[
            heads[by],
            ['Share', 'number'],
            ['Reads/s', 'number'],
            ['Writes/s', 'number'],
            ['Bytes/s', 'number'],
            ['Time/s', 'number'],
            'Called nodes',
          ]}
          rows={top.rows.map(row => [
            <Name row={row} />,
            `${(100 * row.share).toFixed(1)}%`,
            countText(row.reads_per_second),
            countText(row.writes_per_second),
            bytesText(row.bytes_per_second),
            row.time_us_per_second === null ? '–' : latencyText(row.time_us_per_second / 1_000),
            <span class="name">{calledText(row)}</span>,
          ])}
        />
      )}
      {top !== null && top.missing_nodes.length > 0 && (
        <p class="caption">The calls of {top.missing_nodes.join(', ')} are missing: no response.</p>
      )}
    </section>
  )
}

function calledText({ called_nodes: nodes }: TopRowJson): string {
  if (nodes.length === 1) return nodes[0]!.node_id
  const shown = nodes
    .slice(0, calledNodesMax)
    .map(({ node_id, share }) => `${node_id} ${Math.round(100 * share)}%`)
  return shown.join(', ') + (nodes.length > calledNodesMax ? ', …' : '')
}

function Name({ row: { kind, name, database, partition, user } }: { readonly row: TopRowJson }) {
  return (
    <span class="name">
      {name === null ? '(hidden)' : <Link kind={kind} name={name} database={database} />}
      {partition !== null && `/${partition}`}
      {kind === 'geo' && ' (geo)'}
      {database > 0 && ` (database ${database})`}
      {user !== null && ` (user ${user})`}
    </span>
  )
}

function Link({
  kind,
  name,
  database,
}: Pick<TopRowJson, 'kind' | 'database'> & { readonly name: JsonBytes }) {
  const text = <code>{textOf(name)}</code>
  if (kind === 'stream') return <a href={`#/streams/${encodeURIComponent(textOf(name))}`}>{text}</a>
  if (kind !== 'key') return text
  // A change of the query reloads the page.
  const query = database === selectedDatabase() ? '' : `?database=${database}`
  return <a href={query + keyAddress(name)}>{text}</a>
}
