/** One key: its value, expiry and location. Strings can be edited directly, and other types with a command. */

import { useEffect, useMemo, useState } from 'preact/hooks'
import { shardOfDatabase } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import type { KeyFacts } from '../../../base/api/json/key-facts.ts'
import { slotOf } from '../../../base/api/slot.ts'
import { amount } from '../../../base/lib/plural.ts'
import { run, selectedDatabase } from '../api.ts'
import { bytesText, durationText } from '../format.ts'
import { useLive } from '../live.ts'
import { ErrorMessage, Facts, Form, useAction, useLoaded } from '../parts.tsx'
import { readable, textOf } from '../text.ts'
import { loadCollection, type Table, TableView } from './collection.tsx'

/** The assumed editor width, for browsers that cannot size it to its content. */
const columns = 100
/** Longer strings are read-only, and are loaded completely only on request. */
const editableBytes = 64 * 1024

interface Content extends KeyFacts {
  readonly size: number
  /** Null unless the key is a string. */
  readonly value: JsonBytes | null
  readonly revision: string
  /** The unit of `size`. */
  readonly unit: string
  readonly tables: readonly Table[]
}

async function load(key: JsonBytes, isWholeWanted: boolean, signal: AbortSignal): Promise<Content> {
  const [type, ttl] = await Promise.all([run(['TYPE', key], signal), run(['PTTL', key], signal)])
  const common = {
    type: textOf(type.reply as JsonBytes),
    ttlMs: Number(ttl.reply),
    revision: '',
    value: null,
  }
  const collection = await loadCollection(common.type, key, signal)
  if (collection !== null) return { ...common, ...collection }
  const rest = { unit: 'byte', tables: [] }
  if (common.type !== 'string') return { ...common, ...rest, size: 0 }
  const size = Number((await run(['STRLEN', key], signal)).reply)
  if (size > editableBytes && !isWholeWanted) {
    const start = await run(['GETRANGE', key, '0', String(editableBytes - 1)], signal)
    return { ...common, ...rest, size, value: start.reply as JsonBytes }
  }
  const [value, revision] = ((await run(['GETREV', key], signal)).reply ?? ['', '']) as [JsonBytes, string]
  return { ...common, ...rest, size, value, revision }
}

interface Props {
  readonly name: JsonBytes
  /** The initial name for a new key. */
  readonly suggested: string
  /** Called after a key is created or deleted. */
  readonly onChange: () => void
  readonly onLoad: (facts: KeyFacts) => void
}

export function KeyView(props: Props) {
  return props.name === '' ? <NewKey {...props} /> : <ShownKey {...props} />
}

function ShownKey({ name, onChange, onLoad }: Props) {
  const [isWholeWanted, setWholeWanted] = useState(false)
  const {
    value: content,
    problem,
    reload,
  } = useLoaded(`${isWholeWanted} ${textOf(name)}`, signal => load(name, isWholeWanted, signal))
  useEffect(() => {
    if (content !== null) onLoad(content)
  }, [content])
  const back = (
    <a class="back" href="#/keys">
      All keys
    </a>
  )
  if (content === null || content.type === 'none')
    return (
      <>
        {back}
        <h2 class="user-text">{textOf(name)}</h2>
        {problem !== null ? (
          <ErrorMessage problem={problem} />
        ) : (
          <p>{content === null ? 'Loading…' : 'There is no such key.'}</p>
        )}
      </>
    )
  const { type, ttlMs, size, value, unit, tables } = content
  return (
    <>
      {back}
      <h2 class="user-text">{textOf(name)}</h2>
      <Facts
        facts={[
          ['Type', type],
          ['Size', amount(size, unit)],
          ['Expires', ttlMs < 0 ? 'never' : `in ${durationText(ttlMs)}`],
          ['Location', <Location name={name} />],
        ]}
      />
      {value !== null && <Text key={content.revision} name={name} content={content} onSaved={reload} />}
      {size > editableBytes && value !== null && !isWholeWanted && (
        <p class="actions">
          <button type="button" onClick={() => setWholeWanted(true)}>
            Show the whole value
          </button>
          <span class="caption">Only the first {bytesText(editableBytes)} are shown.</span>
        </p>
      )}
      {tables.map(table => (
        <TableView key={table.title} table={table} />
      ))}
      <CommandLine name={name} type={type} onDone={reload} />
      <Delete name={name} onDone={onChange} />
    </>
  )
}

function Location({ name }: { readonly name: JsonBytes }) {
  const { overview } = useLive()
  const bytes =
    typeof name === 'string'
      ? new TextEncoder().encode(name)
      : Uint8Array.from(atob(name.base64), each => each.charCodeAt(0))
  const slot = slotOf(bytes)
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

/** Saves only if the revision is unchanged, so that a concurrent write is not lost. The expiry is kept. */
function Text({
  name,
  content,
  onSaved,
}: {
  readonly name: JsonBytes
  readonly content: Content
  readonly onSaved: () => void
}) {
  const { value, size, revision } = content
  const isText = typeof value === 'string'
  const [draft, setDraft] = useState(textOf(value!))
  const [isEditing, setEditing] = useState(false)
  const formatted = useMemo(() => readable(textOf(value!)), [value])
  const [save, problem] = useAction(async () => {
    const { type, reply } = await run(['SET', name, draft, 'KEEPTTL', 'IFREV', revision])
    if (type === 'nil' || reply === false)
      throw new Error('Another client has changed this key. Reload it before saving.')
    onSaved()
  })
  const isEditable = isText && size <= editableBytes
  // JSON is formatted for reading only. The editor always holds the stored text.
  if (!isEditable || (formatted !== value && !isEditing))
    return (
      <div class="editor">
        <pre class="user-text stored">{formatted}</pre>
        {!isText && <p class="caption">These bytes are not valid UTF-8, so they are shown as base64.</p>}
        {isEditable && (
          <p class="actions">
            <button type="button" onClick={() => setEditing(true)}>
              Edit
            </button>
          </p>
        )}
      </div>
    )
  const isChanged = draft !== value
  return (
    <div class="editor">
      <textarea
        aria-label="Value"
        rows={draft.split('\n').reduce((rows, line) => rows + Math.ceil((line.length + 1) / columns), 2)}
        spellcheck={false}
        value={draft}
        onInput={event => setDraft(event.currentTarget.value)}
      />
      {problem !== null && <ErrorMessage problem={problem} />}
      <p class="actions">
        <button type="button" class="primary" disabled={!isChanged} onClick={save}>
          Save
        </button>
        <button type="button" onClick={onSaved}>
          Reload
        </button>
      </p>
    </div>
  )
}

const examples: Readonly<Record<string, string>> = {
  hash: 'HSET KEY field value',
  list: 'RPUSH KEY element',
  set: 'SADD KEY member',
  zset: 'ZADD KEY 1 member',
  stream: 'XINFO GROUPS KEY',
  string: 'EXPIRE KEY 3600',
}

/** Runs any command, like the CLI prompt. */
function CommandLine({
  name,
  type,
  onDone,
}: {
  readonly name: JsonBytes
  readonly type: string
  readonly onDone: () => void
}) {
  const quoted = typeof name === 'string' ? (/^[\w:.{}/-]+$/.test(name) ? name : JSON.stringify(name)) : 'KEY'
  const [line, setLine] = useState('')
  const [result, setResult] = useState('')
  const [send, problem] = useAction(async () => {
    const { reply } = await run(line)
    setResult(typeof reply === 'string' ? reply : JSON.stringify(reply, null, 2))
    onDone()
  })
  return (
    <Form class="line" onSubmit={send}>
      <input
        aria-label="Command"
        class="code"
        placeholder={(examples[type] ?? 'TYPE KEY').replace('KEY', () => quoted)}
        value={line}
        onInput={event => setLine(event.currentTarget.value)}
      />
      <button type="submit" disabled={line.trim() === ''}>
        Run
      </button>
      {problem !== null && <ErrorMessage problem={problem} />}
      {result !== '' && problem === null && <pre class="user-text">{result}</pre>}
    </Form>
  )
}

function Delete({ name, onDone }: { readonly name: JsonBytes; readonly onDone: () => void }) {
  const [isSure, setSure] = useState(false)
  const [remove, problem] = useAction(async () => {
    await run(['DEL', name])
    location.hash = '#/keys'
    onDone()
  })
  return (
    <div class="delete">
      {isSure ? (
        <>
          <span>This cannot be undone.</span>
          <button type="button" class="danger" onClick={remove}>
            Delete permanently
          </button>
          <button type="button" onClick={() => setSure(false)}>
            Cancel
          </button>
        </>
      ) : (
        <button type="button" onClick={() => setSure(true)}>
          Delete this key
        </button>
      )}
      {problem !== null && <ErrorMessage problem={problem} />}
    </div>
  )
}

function NewKey({ suggested, onChange }: { readonly suggested: string; readonly onChange: () => void }) {
  const [key, setKey] = useState(suggested)
  const [value, setValue] = useState('')
  const [save, problem] = useAction(async () => {
    const { type, reply } = await run(['SET', key, value, 'NX'])
    if (type === 'nil' || reply === false)
      throw new Error('A key with this name already exists. Select it in the list.')
    onChange()
    location.hash = `#/keys/${encodeURIComponent(key)}`
  })
  return (
    <Form class="editor" onSubmit={save}>
      <h2>New key</h2>
      <p>Select a key to see its value, or store a new one.</p>
      <input
        aria-label="Name"
        class="code"
        placeholder="greeting"
        value={key}
        onInput={event => setKey(event.currentTarget.value)}
      />
      <textarea
        aria-label="Value"
        rows={4}
        placeholder="hello"
        spellcheck={false}
        value={value}
        onInput={event => setValue(event.currentTarget.value)}
      />
      {problem !== null && <ErrorMessage problem={problem} />}
      <p class="actions">
        <button type="submit" class="primary" disabled={key === ''}>
          Store
        </button>
      </p>
    </Form>
  )
}
