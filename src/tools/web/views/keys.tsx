/** A sorted list of keys filtered by prefix, next to the selected key. */

import { useEffect, useRef, useState } from 'preact/hooks'
import { databaseCount } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { amount } from '../../../base/lib/plural.ts'
import { awaitsUpgrade, type Problem, problemOf, run, selectedDatabase } from '../api.ts'
import { durationText } from '../format.ts'
import { Bytes, ErrorMessage } from '../parts.tsx'
import { keyAddress } from '../text.ts'
import { KeyView } from './key.tsx'
import { NewKey } from './key-actions.tsx'
import type { Content } from './key-content.ts'

const pageKeys = 200
const typingMs = 200
const storageKey = 'roundhouse-prefix'

/** A key as KEY.LIST returns it. */
interface Listed {
  readonly key: JsonBytes
  readonly type: string
  readonly expires_at_ms?: number | string | undefined
}

interface Found {
  /** In byte order, so a key whose name is the whole prefix comes first. */
  readonly keys: readonly Listed[]
  /** Null when the list is complete. */
  readonly cursor: JsonBytes | null
}

const nothing: Found = { keys: [], cursor: '0' }

/** Adds `pageKeys` keys. A page of the command can be short, or even empty. */
async function search(prefix: string, { keys, cursor }: Found, signal: AbortSignal): Promise<Found> {
  const found = [...keys]
  let at = cursor
  while (at !== null && found.length < keys.length + pageKeys) {
    const limit = String(keys.length + pageKeys - found.length)
    const page = await run(['KEY.LIST', 'PREFIX', prefix, 'NOVALUES', 'LIMIT', limit, 'CURSOR', at], signal)
    found.push(...(page.reply as Listed[]))
    at = page.cursor === '0' ? null : (page.cursor ?? null)
  }
  return { keys: found, cursor: at }
}

function countOf({ keys, cursor }: Found): string {
  return `${cursor === null ? '' : 'The first '}${amount(keys.length, 'key')}`
}

function factsText({ type, expires_at_ms: expiresAtMs }: Listed): string {
  if (expiresAtMs === undefined) return type
  const leftMs = Number(expiresAtMs) - Date.now()
  return `${type}, ${leftMs > 0 ? `expires in ${durationText(leftMs)}` : 'expiry due'}`
}

export function KeysView({ selected }: { readonly selected: JsonBytes }) {
  const [prefix, setPrefix] = useState(() => sessionStorage.getItem(storageKey) ?? '')
  const [found, setFound] = useState<Found>(nothing)
  const [isSearching, setSearching] = useState(true)
  const [problem, setProblem] = useState<Problem | null>(null)
  const [round, setRound] = useState(0)
  /** It is aborted when the search changes, which also ends the loading of more keys. */
  const searching = useRef(new AbortController())
  const load = async (from: Found) => {
    const { signal } = searching.current
    setSearching(true)
    try {
      const next = await search(prefix, from, signal)
      if (signal.aborted) return
      setFound(next)
      setProblem(null)
    } catch (error) {
      if (signal.aborted) return
      setProblem(problemOf(error))
    }
    setSearching(false)
  }
  useEffect(() => {
    sessionStorage.setItem(storageKey, prefix)
    searching.current = new AbortController()
    const timer = setTimeout(() => void load(nothing), typingMs)
    return () => {
      clearTimeout(timer)
      searching.current.abort()
    }
  }, [prefix, round])
  const searchAgain = () => {
    searching.current.abort()
    setSearching(true)
    setRound(before => before + 1)
  }
  /** Updates the open key's entry in the list, because the key's view has newer data. */
  const onLoad = ({ type, ttlMs }: Content) => {
    if (type === 'none') return searchAgain()
    const loaded = { key: selected, type, expires_at_ms: ttlMs < 0 ? undefined : Date.now() + ttlMs }
    const update = (each: Listed) => (keyAddress(each.key) === keyAddress(selected) ? loaded : each)
    setFound(({ keys, cursor }) => ({ keys: keys.map(update), cursor }))
  }
  const isSelected = selected !== ''
  return (
    <div class={isSelected ? 'keys has-selected' : 'keys'}>
      <section class="list">
        <h1>Keys</h1>
        <p>
          <a href="#/databases">Sizes and limits of the databases</a>
        </p>
        <select
          aria-label="Database"
          value={selectedDatabase()}
          onChange={({ currentTarget: select }) => {
            location.assign(`?database=${select.value}#/keys`)
            // The user may choose to stay, to keep a draft.
            select.value = String(selectedDatabase())
          }}
        >
          {Array.from({ length: databaseCount }, (_, database) => (
            <option key={database} value={database}>
              Database {database}
            </option>
          ))}
        </select>
        <input
          type="search"
          aria-label="Key prefix"
          placeholder="Filter by prefix"
          value={prefix}
          onInput={event => {
            setPrefix(event.currentTarget.value)
            setFound(nothing)
            searchAgain()
          }}
        />
        {problem !== null && awaitsUpgrade(problem) && (
          <p>
            Keys can be listed once the upgrade of all nodes is complete. Until then, enter the whole name of
            a key to open it. {prefix !== '' && <a href={keyAddress(prefix)}>Open this key</a>}
          </p>
        )}
        {problem !== null && <ErrorMessage problem={problem} />}
        <p class="caption" role="status">
          {isSearching ? 'Searching…' : problem === null && countOf(found)}
        </p>
        <ul>
          {found.keys.map(({ key }, i) => (
            <li key={keyAddress(key)}>
              <a
                href={keyAddress(key)}
                aria-current={keyAddress(key) === keyAddress(selected) ? 'true' : undefined}
              >
                <Bytes bytes={key} />
              </a>
              <small>{factsText(found.keys[i]!)}</small>
            </li>
          ))}
        </ul>
        {found.cursor !== null && !isSearching && (
          <button type="button" onClick={() => void load(found)}>
            {problem === null ? 'More keys' : 'Try again'}
          </button>
        )}
      </section>
      <section class="selected">
        {isSelected ? (
          <KeyView key={keyAddress(selected)} name={selected} onDelete={searchAgain} onLoad={onLoad} />
        ) : (
          <NewKey suggested={prefix} onChange={searchAgain} />
        )}
      </section>
    </div>
  )
}
