/** One key: its value, expiry and location, and the ways to change it. */

import { useEffect, useState } from 'preact/hooks'
import { shardOfDatabase } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import type { KeyFacts } from '../../../base/api/json/key-facts.ts'
import { slotOf } from '../../../base/api/slot.ts'
import { selectedDatabase } from '../api.ts'
import { bytesText } from '../format.ts'
import { useLive } from '../live.ts'
import { Bytes, ErrorMessage, Facts, useLoaded } from '../parts.tsx'
import { bytesOf } from '../text.ts'
import { TableView } from './collection.tsx'
import { elementCommands } from './element-commands.ts'
import { Elements } from './elements.tsx'
import { CommandLine, Delete } from './key-actions.tsx'
import { editableBytes, factsOf, loadKey } from './key-content.ts'
import { StringValue } from './string-value.tsx'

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
  } = useLoaded(String(isWholeWanted), signal => loadKey(name, isWholeWanted, signal))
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
  const { type, ttlMs, size, value, tables, revision } = content
  const open = { name, revision, hasExpiry: ttlMs >= 0, reload }
  const commands = elementCommands[type]
  return (
    <>
      {head}
      <Facts facts={[...factsOf(content), ['Location', <Location name={name} />]]} />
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
    database === 0
      ? Math.floor((slot * shardCount) / 16_384)
      : shardOfDatabase(database, shardCount, overview.cluster.doublings)
  return (
    <>
      {location}, <a href={`#/shards/${shard}`}>shard {shard}</a>
    </>
  )
}
