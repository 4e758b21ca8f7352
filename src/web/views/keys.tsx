/** Keys by their beginning, and beside them the one that was chosen. */
import { useEffect, useState } from 'preact/hooks'
import type { JsonBytes } from '../../api/json/bytes.ts'
import { amount } from '../../lib/plural.ts'
import { type Problem, problemOf, run } from '../api.ts'
import { Trouble } from '../parts.tsx'
import { keyAddress, patternOf, textOf } from '../text.ts'
import { KeyView } from './key.tsx'

const pageKeys = 200
const typingMs = 200
const storageKey = 'roundhouse-prefix'

interface Found {
  readonly keys: readonly JsonBytes[]
  /** null: these are all. */
  readonly cursor: string | null
}

const nothing: Found = { keys: [], cursor: '0' }

/** Goes from shard to shard until a page is full. */
async function search(prefix: string, { keys, cursor }: Found, signal: AbortSignal): Promise<Found> {
  const found = [...keys]
  let at = cursor
  while (at !== null && found.length < keys.length + pageKeys) {
    const answer = await run(['SCAN', at, 'MATCH', patternOf(prefix), 'COUNT', '1000'], signal)
    for (const { key } of answer.reply as { key: JsonBytes }[]) found.push(key)
    const next = textOf(answer.cursor ?? '0')
    at = next === '0' ? null : next
  }
  return { keys: found.sort((a, b) => (textOf(a) < textOf(b) ? -1 : 1)), cursor: at }
}

export function KeysView({ chosen }: { readonly chosen: JsonBytes }) {
  const [prefix, setPrefix] = useState(() => sessionStorage.getItem(storageKey) ?? '')
  const [found, setFound] = useState<Found>(nothing)
  const [isSearching, setSearching] = useState(true)
  const [problem, setProblem] = useState<Problem | null>(null)
  const [round, setRound] = useState(0)
  const look = async (from: Found, signal: AbortSignal) => {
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
    const ending = new AbortController()
    const timer = setTimeout(() => void look(nothing, ending.signal), typingMs)
    return () => {
      clearTimeout(timer)
      ending.abort()
    }
  }, [prefix, round])
  const isChosen = chosen !== ''
  return (
    <div class={isChosen ? 'keys has-chosen' : 'keys'}>
      <section class="list">
        <h1>Keys</h1>
        <input
          type="search"
          aria-label="Beginning of the keys"
          placeholder="Keys that begin with …"
          value={prefix}
          onInput={event => setPrefix(event.currentTarget.value)}
        />
        {problem !== null && <Trouble problem={problem} />}
        <p class="caption" role="status">
          {isSearching
            ? 'Searching …'
            : `${amount(found.keys.length, 'key')}${found.cursor === null ? '' : ' so far'}`}
        </p>
        <ul>
          {found.keys.map(key => (
            <li key={keyAddress(key)}>
              <a href={keyAddress(key)} aria-current={textOf(key) === textOf(chosen) ? 'true' : undefined}>
                {textOf(key)}
              </a>
            </li>
          ))}
        </ul>
        {found.cursor !== null && !isSearching && (
          <button type="button" onClick={() => void look(found, new AbortController().signal)}>
            More keys
          </button>
        )}
      </section>
      <section class="chosen">
        <KeyView
          key={keyAddress(chosen)}
          name={chosen}
          suggested={prefix}
          onChange={() => setRound(round + 1)}
        />
      </section>
    </div>
  )
}
