/** One key: its value, expiry and location, and the ways to change it. */

import { useEffect, useState } from 'preact/hooks'
import { shardOfDatabase } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import type { KeyFacts } from '../../../base/api/json/key-facts.ts'
import { slotOf } from '../../../base/api/slot.ts'
import { amount } from '../../../base/lib/plural.ts'
import { run, selectedDatabase } from '../api.ts'
import { bytesText, durationText } from '../format.ts'
import { useLive } from '../live.ts'
import { Bytes, ErrorMessage, Facts, useLoaded } from '../parts.tsx'
import { bytesOf, jsonBytesOf, textOf } from '../text.ts'
import { loadCollection, type Table, TableView } from './collection.tsx'
import { elementCommands } from './element-commands.ts'
import { Elements } from './elements.tsx'
import { CommandLine, Delete } from './key-actions.tsx'
import { StringValue } from './string-value.tsx'

/** Longer strings are read-only, and are loaded completely only on request. */
const editableBytes = 64 * 1024

interface Content extends KeyFacts {
  readonly size: number
  /** Null unless the key is a string. */
  readonly value: JsonBytes | null
  readonly revision: number
  /** The unit of `size`. */
  readonly unit: string
  readonly tables: readonly Table[]
}

async function load(key: JsonBytes, isWholeWanted: boolean, signal: AbortSignal): Promise<Content> {
  // The revision is read before all else. If the key changes during the load, an edit is then rejected instead of being misapplied.
  const revision = Number((await run(['KEY.REVISION', key], signal)).reply)
  const [type, ttl] = await Promise.all([run(['TYPE', key], signal), run(['PTTL', key], signal)])
  const common = {
    type: textOf(type.reply as JsonBytes),
    ttlMs: Number(ttl.reply),
    revision,
    value: null,
  }
  const collection = await loadCollection(common.type, key, signal)
  if (collection !== null) return { ...common, ...collection }
  const rest = { unit: 'byte', tables: [] }
  if (common.type !== 'string') return { ...common, ...rest, size: 0 }
  const size = Number((await run(['STRLEN', key], signal)).reply)
  if (size > editableBytes && !isWholeWanted) {
    const start = await run(['GETRANGE', key, '0', String(editableBytes - 1)], signal)
    return { ...common, ...rest, size, value: jsonBytesOf(bytesOf(start.reply as JsonBytes), true) }
  }
  return { ...common, ...rest, size, value: (await run(['GET', key], signal)).reply as JsonBytes | null }
}

interface Props {
  readonly name: JsonBytes
  readonly onDelete: () => void
  readonly onLoad: (facts: KeyFacts) => void
}

export function KeyView({ name, onLoad, onDelete }: Props) {
  const [isWholeWanted, setWholeWanted] = useState(false)
  const {
    value: content,
    problem,
    reload,
  } = useLoaded(String(isWholeWanted), signal => load(name, isWholeWanted, signal))
  useEffect(() => {
    if (content !== null) onLoad(content)
  }, [content])
  const head = (
    <>
      <a class="back" href="#/keys">
        All keys
      </a>
      <h2 class="user-text">
        <Bytes bytes={name} />
      </h2>
      {problem !== null && <ErrorMessage problem={problem} />}
    </>
  )
  if (content === null || content.type === 'none')
    return (
      <>
        {head}
        {problem === null && <p>{content === null ? 'Loading…' : 'There is no such key.'}</p>}
      </>
    )
  const { type, ttlMs, size, value, unit, tables, revision } = content
  const open = { name, revision, reload }
  const commands = elementCommands[type]
  return (
    <>
      {head}
      <Facts
        facts={[
          ['Type', type],
          ['Size', amount(size, unit)],
          ['Expires', ttlMs < 0 ? 'never' : `in ${durationText(ttlMs)}`],
          ['Location', <Location name={name} />],
        ]}
      />
      {value !== null && <StringValue open={open} value={value} isEditable={size <= editableBytes} />}
      {size > editableBytes && value !== null && !isWholeWanted && (
        <p class="actions">
          <button type="button" onClick={() => setWholeWanted(true)}>
            Show the whole value
          </button>
          <span class="caption">Only the first {bytesText(editableBytes)} are shown.</span>
        </p>
      )}
      {commands === undefined ? (
        tables.map(table => <TableView key={table.title} table={table} />)
      ) : (
        <Elements key={type} open={open} table={tables[0]!} commands={commands} />
      )}
      <CommandLine open={open} type={type} />
      <Delete open={open} onDone={onDelete} />
    </>
  )
}

function Location({ name }: { readonly name: JsonBytes }) {
  const { overview } = useLive()
  const slot = slotOf(bytesOf(name))
  const database = selectedDatabase()
  const location = database === 0 ? `slot ${slot}` : `database ${database}`
  if (overview === null || overview.shards.length === 0) return <>{location}</>
  const shardCount = overview.shards.length
  const shard =
    database === 0 ? Math.floor((slot * shardCount) / 16_384) : shardOfDatabase(database, shardCount)
  return (
    <>
      {location}, <a href={`#/shards/${shard}`}>shard {shard}</a>
    </>
  )
}
