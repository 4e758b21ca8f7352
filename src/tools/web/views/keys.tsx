/** A list of keys filtered by prefix, next to the selected key. */

import { useEffect, useRef, useState } from 'preact/hooks'
import { databaseCount } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { amount } from '../../../base/lib/plural.ts'
import { type Problem, problemOf, run, selectedDatabase } from '../api.ts'
import { Bytes, ErrorMessage } from '../parts.tsx'
import { keyAddress, patternOf, textOf } from '../text.ts'
import { KeyView } from './key.tsx'
import { NewKey } from './key-actions.tsx'
import { factsText, useKeyFacts } from './key-facts.ts'

const pageKeys = 200
const typingMs = 200
const storageKey = 'roundhouse-prefix'

interface Found {
  readonly keys: readonly JsonBytes[]
  /** Null when the scan is complete. */
  readonly cursor: string | null
}

const nothing: Found = { keys: [], cursor: '0' }

/** Scans shard by shard until a page is full. Sorts the keys once it has all of them. */
async function search(prefix: string, { keys, cursor }: Found, signal: AbortSignal): Promise<Found> {
  const found = [...keys]
  let at = cursor
  while (at !== null && found.length < keys.length + pageKeys) {
    const result = await run(['SCAN', at, 'MATCH', patternOf(prefix), 'COUNT', '1000'], signal)
    for (const { key } of result.reply as { key: JsonBytes }[]) found.push(key)
    const next = textOf(result.cursor ?? '0')
    at = next === '0' ? null : next
  }
  // A sorted sample would suggest that the keys between its entries do not exist.
  if (at === null) found.sort((a, b) => (textOf(a) < textOf(b) ? -1 : 1))
  return { keys: found, cursor: at }
}

function countOf({ keys, cursor }: Found): string {
  const count = amount(keys.length, 'key')
  if (cursor === null) return count
  return `An unsorted sample of ${count}. To find a key, type its prefix.`
}

export function KeysView({ selected }: { readonly selected: JsonBytes }) {
  const [prefix, setPrefix] = useState(() => sessionStorage.getItem(storageKey) ?? '')
  const [found, setFound] = useState<Found>(nothing)
  const [isSearching, setSearching] = useState(true)
  const [problem, setProblem] = useState<Problem | null>(null)
  const [round, setRound] = useState(0)
  const [facts, learn] = useKeyFacts(found.keys)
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
        {problem !== null && <ErrorMessage problem={problem} />}
        <p class="caption" role="status">
          {isSearching ? 'Searching…' : countOf(found)}
        </p>
        <ul>
          {found.keys.map(key => (
            <li key={keyAddress(key)}>
              <a
                href={keyAddress(key)}
                aria-current={keyAddress(key) === keyAddress(selected) ? 'true' : undefined}
              >
                <Bytes bytes={key} />
              </a>
              <small>{factsText(facts.get(keyAddress(key)))}</small>
            </li>
          ))}
        </ul>
        {found.cursor !== null && !isSearching && (
          <button type="button" onClick={() => void load(found)}>
            More keys
          </button>
        )}
      </section>
      <section class="selected">
        {isSelected ? (
          <KeyView
            key={keyAddress(selected)}
            name={selected}
            onDelete={searchAgain}
            onLoad={loaded => {
              learn([selected], [loaded])
              if (loaded.type === 'none') searchAgain()
            }}
          />
        ) : (
          <NewKey suggested={prefix} onChange={searchAgain} />
        )}
      </section>
    </div>
  )
}
