/** The first elements of a hash, list, set, sorted set or stream key, as tables. */
import type { ComponentChildren } from 'preact'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { amount } from '../../../base/lib/plural.ts'
import { type Reply, run } from '../api.ts'
import { durationText } from '../format.ts'
import { Bytes, Heads } from '../parts.tsx'
import { readable, textOf } from '../text.ts'

const rowsMax = 200
/** Reading pending entries takes one request per group. */
const pendingGroupsMax = 10
const pendingPerGroupMax = 20

export type Row = readonly JsonBytes[]

export interface Table {
  readonly title?: string
  readonly heads: readonly string[]
  readonly rows: readonly Row[]
  /** A note on the rows that the table omits. */
  readonly caption: string
  /** The time until the first of the rows expires, if any does. */
  readonly ttlMs?: number
}

export interface Collection {
  readonly size: number
  /** The unit of `size`. */
  readonly unit: string
  readonly tables: readonly Table[]
}

interface Reader {
  readonly sizeCommand: string
  readonly unit: string
  readonly heads: readonly string[]
  readonly read: (key: JsonBytes) => JsonBytes[]
}

const readers: Readonly<Record<string, Reader>> = {
  hash: {
    sizeCommand: 'HLEN',
    unit: 'field',
    heads: ['Field', 'Value'],
    read: key => ['HSCAN', key, '0', 'COUNT', String(rowsMax)],
  },
  list: {
    sizeCommand: 'LLEN',
    unit: 'element',
    heads: ['Element'],
    read: key => ['LRANGE', key, '0', String(rowsMax - 1)],
  },
  set: {
    sizeCommand: 'SCARD',
    unit: 'member',
    heads: ['Member'],
    read: key => ['SSCAN', key, '0', 'COUNT', String(rowsMax)],
  },
  zset: {
    sizeCommand: 'ZCARD',
    unit: 'member',
    heads: ['Member', 'Score'],
    read: key => ['ZRANGE', key, '0', String(rowsMax - 1), 'WITHSCORES'],
  },
  stream: {
    sizeCommand: 'XLEN',
    unit: 'item',
    heads: ['ID', 'Fields'],
    read: key => ['XREVRANGE', key, '+', '-', 'COUNT', String(rowsMax)],
  },
}

/** Returns null if `type` is not a collection. */
export async function loadCollection(
  type: string,
  key: JsonBytes,
  signal: AbortSignal,
): Promise<Collection | null> {
  const reader = readers[type]
  if (reader === undefined) return null
  const { sizeCommand, unit, heads, read } = reader
  const [length, items] = await Promise.all([run([sizeCommand, key], signal), run(read(key), signal)])
  const [size, rows] = [Number(length.reply), rowsOf(items)]
  const caption =
    size > rows.length
      ? `Showing the ${type === 'stream' ? 'newest' : 'first'} ${rows.length} of ${size}.`
      : ''
  const elements = { heads, rows, caption }
  if (type === 'hash') return { size, unit, tables: [await withExpiries(key, elements, signal)] }
  if (type !== 'stream') return { size, unit, tables: [elements] }
  const groups = await groupTables(key, signal)
  return { size, unit, tables: [...groups, { ...elements, ...(groups.length > 0 && { title: 'Entries' }) }] }
}

type Item = JsonBytes | { readonly key: JsonBytes; readonly value?: JsonBytes }

function rowsOf({ type, reply }: Reply): Row[] {
  if (type === 'nested') return (reply as [string, JsonBytes[]][]).map(entryRow)
  return (reply as Item[]).map(item => {
    if (typeof item === 'string' || 'base64' in item) return [item]
    return item.value === undefined ? [item.key] : [item.key, item.value]
  })
}

/** Shows the fields of a stream entry one per line. */
function entryRow([id, fields]: readonly [string, readonly JsonBytes[]]): Row {
  const text = fields.map((each, i) => (i % 2 === 1 ? `: ${textOf(each)}\n` : textOf(each))).join('')
  return [id, text.slice(0, -1)]
}

/** Adds a column if any of the fields expires. */
async function withExpiries(key: JsonBytes, table: Table, signal: AbortSignal): Promise<Table> {
  const fields = table.rows.map(([field]) => field!)
  if (fields.length === 0) return table
  const { reply } = await run(['HPTTL', key, 'FIELDS', String(fields.length), ...fields], signal)
  const ttlsMs = (reply as readonly (number | string)[]).map(Number)
  if (ttlsMs.every(ms => ms < 0)) return table
  const text = (ms: number) => (ms === -1 ? 'never' : ms < 0 ? 'expired' : `in ${durationText(ms)}`)
  return {
    ...table,
    ttlMs: Math.min(...ttlsMs.filter(ms => ms >= 0)),
    heads: [...table.heads, 'Expires'],
    rows: table.rows.map((row, i) => [...row, text(ttlsMs[i]!)]),
  }
}

interface Group {
  readonly name: JsonBytes
  readonly consumers: number
  readonly pending: number
  readonly 'last-delivered-id': string
  /** Null if deletions make it unknown. */
  readonly lag: number | null
}

type PendingEntry = readonly [id: string, consumer: JsonBytes, idleMs: number, deliveries: number]

/** Returns the consumer groups of a stream key and their oldest pending entries. Empty tables are omitted. */
async function groupTables(key: JsonBytes, signal: AbortSignal): Promise<Table[]> {
  const { reply } = await run(['XINFO', 'GROUPS', key], signal)
  const groups = (reply as { key: string; value: unknown }[][]).map(
    pairs => Object.fromEntries(pairs.map(({ key, value }) => [key, value])) as unknown as Group,
  )
  const pendingOf = async ({ name }: Group): Promise<Row[]> => {
    const { reply } = await run(['XPENDING', key, name, '-', '+', String(pendingPerGroupMax)], signal)
    return (reply as PendingEntry[]).map(([id, consumer, idleMs, deliveries]) => [
      name,
      id,
      consumer,
      durationText(idleMs),
      String(deliveries),
    ])
  }
  const waiting = groups.filter(({ pending }) => pending > 0)
  const pendingRows = (await Promise.all(waiting.slice(0, pendingGroupsMax).map(pendingOf))).flat()
  const pendingCount = waiting.reduce((sum, { pending }) => sum + pending, 0)
  const tables: Table[] = [
    {
      title: 'Consumer groups',
      heads: ['Group', 'Consumers', 'Pending', 'Last delivered', 'Lag'],
      rows: groups
        .slice(0, rowsMax)
        .map(({ name, consumers, pending, 'last-delivered-id': lastId, lag }) => [
          name,
          String(consumers),
          String(pending),
          lastId,
          String(lag ?? 'unknown'),
        ]),
      caption: groups.length > rowsMax ? `Showing the first ${rowsMax} of ${groups.length}.` : '',
    },
    {
      title: 'Pending entries',
      heads: ['Group', 'ID', 'Consumer', 'Idle', 'Deliveries'],
      rows: pendingRows,
      caption:
        pendingCount > pendingRows.length
          ? `Showing ${pendingRows.length} of ${pendingCount}: the oldest of ${amount(Math.min(waiting.length, pendingGroupsMax), 'group')}. XPENDING lists the others.`
          : '',
    },
  ]
  return tables.filter(({ rows }) => rows.length > 0)
}

/** `action` returns the content of a last column. */
export function TableView(props: {
  readonly table: Table
  readonly action?: (row: number) => ComponentChildren
}) {
  const {
    table: { title, heads, rows, caption },
    action,
  } = props
  return (
    <div class="scroll">
      {title !== undefined && <h3 class="table-title">{title}</h3>}
      <table class="wide" aria-label={title}>
        <Heads heads={action === undefined ? heads : [...heads, ['', 'number', 'Actions']]} />
        <tbody>
          {rows.map((row, i) => (
            <tr key={i}>
              {row.map((each, column) => (
                <td key={column} class="user-text">
                  <Bytes bytes={readable(textOf(each))} />
                </td>
              ))}
              {action !== undefined && <td class="number">{action(i)}</td>}
            </tr>
          ))}
        </tbody>
      </table>
      {caption !== '' && <p class="caption">{caption}</p>}
    </div>
  )
}
