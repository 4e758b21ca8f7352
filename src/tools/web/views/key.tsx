/** One key: its value, expiry and location, and the ways to change it. */

import { useEffect, useState } from 'preact/hooks'
import { shardOfDatabase } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { slotOf } from '../../../base/api/slot.ts'
import { Button } from '../action.tsx'
import { selectedDatabase } from '../api.ts'
import { bytesText } from '../format.ts'
import { useLive } from '../live.ts'
import { Bytes, ErrorMessage, Facts, useLoaded } from '../parts.tsx'
import { bytesOf } from '../text.ts'
import { hasUnsaved } from '../unsaved.ts'
import { TableView } from './collection.tsx'
import { elementCommands } from './element-commands.ts'
import { Elements } from './elements.tsx'
import { CommandLine, Delete } from './key-actions.tsx'
import { type Content, editableBytes, factsOf, lifetimeMsOf, loadKey } from './key-content.ts'
import { StringValue } from './string-value.tsx'

const tickMs = 1_000

interface Props {
  readonly name: JsonBytes
  readonly onDelete: () => void
  readonly onLoad: (content: Content) => void
}

export function KeyView({ name, onLoad, onDelete }: Props) {
  const [isWholeWanted, setWholeWanted] = useState(false)
  const [isAfterWrite, setAfterWrite] = useState(false)
  const loaded = useLoaded(String(isWholeWanted), signal => loadKey(name, isWholeWanted, signal))
  const { value: content, problem } = loaded
  const reload = (isAfterWrite = false) => {
    setAfterWrite(isAfterWrite)
    return loaded.reload()
  }
  const { ageMs, isExpired } = useExpiry(content, reload)
  useEffect(() => {
    if (content !== null) onLoad(content)
  }, [content])
  const isOutdated = problem !== null || isExpired
  const head = (
    <>
      <a class="back" href="#/keys">
        All keys
      </a>
      <h2 class="user-text">
        <Bytes bytes={name} />
      </h2>
      {problem !== null && (
        <>
          {isAfterWrite && <p>Your change was saved, but the key could not be loaded again.</p>}
          <ErrorMessage problem={problem} />
          <p class="actions">
            <Button onClick={() => void reload(isAfterWrite)}>Try again</Button>
          </p>
        </>
      )}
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
  const open = { name, revision, hasExpiry: ttlMs >= 0, isOutdated, reload }
  const commands = elementCommands[type]
  const aged = { ...content, ttlMs: ttlMs < 0 ? ttlMs : Math.max(0, ttlMs - ageMs) }
  return (
    <>
      {head}
      {!isOutdated && <Facts facts={[...factsOf(aged), ['Location', <Location name={name} />]]} />}
      {isExpired && hasUnsaved() && (
        <p role="status">
          {ageMs >= ttlMs && ttlMs >= 0 ? 'This key' : 'A field of this key'} has reached its expiry. Your
          draft is kept.
        </p>
      )}
      {value !== null && <StringValue open={open} value={value} isEditable={size <= editableBytes} />}
      {size > editableBytes && value !== null && !isWholeWanted && !isOutdated && (
        <p class="actions">
          <button type="button" onClick={() => setWholeWanted(true)}>
            Show the whole value
          </button>
          <span class="caption">Only the first {bytesText(editableBytes)} are shown.</span>
        </p>
      )}
      {commands === undefined ? (
        !isOutdated && tables.map(table => <TableView key={table.title} table={table} />)
      ) : (
        <Elements key={type} open={open} table={tables[0]!} commands={commands} />
      )}
      <CommandLine open={open} type={type} />
      <Delete open={open} onDone={onDelete} />
    </>
  )
}

/**
 * Tracks the age of content that expires, and reloads it at its expiry. The reload waits while there is a draft, because it could close the
 * draft's editor.
 */
function useExpiry(content: Content | null, reload: () => Promise<void>) {
  const [age, setAge] = useState({ content, ms: 0 })
  const lifetimeMs = content === null ? Number.POSITIVE_INFINITY : lifetimeMsOf(content)
  useEffect(() => {
    if (lifetimeMs === Number.POSITIVE_INFINITY) return
    const loadedMs = Date.now()
    const timer = setInterval(() => {
      const ms = Date.now() - loadedMs
      setAge({ content, ms })
      if (ms < lifetimeMs || hasUnsaved()) return
      clearInterval(timer)
      void reload()
    }, tickMs)
    return () => clearInterval(timer)
  }, [content])
  const ageMs = age.content === content ? age.ms : 0
  return { ageMs, isExpired: ageMs > 0 && ageMs >= lifetimeMs }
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
      : shardOfDatabase(database, { shardCount, shardEpoch: overview.cluster.shardEpoch })
  return (
    <>
      {location}, <a href={`#/shards/${shard}`}>shard {shard}</a>
    </>
  )
}
