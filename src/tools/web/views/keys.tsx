/** A list of keys filtered by prefix, next to the selected key. */

import { useEffect, useState } from 'preact/hooks'
import { databaseCount } from '../../../base/api/databases.ts'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { amount } from '../../../base/lib/plural.ts'
import { type Problem, problemOf, run, selectedDatabase } from '../api.ts'
import { ErrorMessage } from '../parts.tsx'
import { keyAddress, patternOf, textOf } from '../text.ts'
import { KeyView } from './key.tsx'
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
  const load = async (from: Found, signal: AbortSignal) => {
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
    const controller = new AbortController()
    const timer = setTimeout(() => void load(nothing, controller.signal), typingMs)
    return () => {
      clearTimeout(timer)
      controller.abort()
    }
  }, [prefix, round])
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
          onChange={event => location.assign(`?database=${event.currentTarget.value}#/keys`)}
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
          onInput={event => setPrefix(event.currentTarget.value)}
        />
        {problem !== null && <ErrorMessage problem={problem} />}
        <p class="caption" role="status">
          {isSearching ? 'Searching…' : countOf(found)}
        </p>
        <ul>
          {found.keys.map(key => (
            <li key={keyAddress(key)}>
              <a href={keyAddress(key)} aria-current={textOf(key) === textOf(selected) ? 'true' : undefined}>
                {textOf(key)}
              </a>
              <small>{factsText(facts.get(keyAddress(key)))}</small>
            </li>
          ))}
        </ul>
        {found.cursor !== null && !isSearching && (
          <button type="button" onClick={() => void load(found, new AbortController().signal)}>
            More keys
          </button>
        )}
      </section>
      <section class="selected">
        <KeyView
          key={keyAddress(selected)}
          name={selected}
          suggested={prefix}
          onChange={() => setRound(round + 1)}
          onLoad={loaded => learn([selected], [loaded])}
        />
      </section>
    </div>
  )
}
