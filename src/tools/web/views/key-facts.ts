/** The type and expiry of each key in the list. They load after the names, so a slow shard delays no search. */
import { useEffect, useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { type KeyFacts, keyFactsMax } from '../../../base/api/json/key-facts.ts'
import { post } from '../api.ts'
import { durationText } from '../format.ts'
import { keyAddress } from '../text.ts'

interface Known {
  readonly type: string
  /** By the browser's clock. */
  readonly expiresAtMs: number | null
}

type Learn = (keys: readonly JsonBytes[], facts: readonly (KeyFacts | null)[]) => void

/** Returns the facts by `keyAddress`, and a function that updates them. */
export function useKeyFacts(keys: readonly JsonBytes[]): readonly [ReadonlyMap<string, Known>, Learn] {
  const [known, setKnown] = useState<ReadonlyMap<string, Known>>(new Map())
  const learn: Learn = (keys, facts) => {
    const learned = facts.flatMap((each, i) => {
      if (each === null) return []
      const expiresAtMs = each.ttlMs < 0 ? null : Date.now() + each.ttlMs
      return [[keyAddress(keys[i]!), { type: each.type, expiresAtMs }] as const]
    })
    setKnown(before => new Map([...before, ...learned]))
  }
  useEffect(() => {
    const controller = new AbortController()
    const listed = new Set(keys.map(keyAddress))
    setKnown(before => new Map([...before].filter(([address]) => listed.has(address))))
    const load = async () => {
      // Keys without facts come first.
      const waiting = keys.toSorted(
        (a, b) => Number(known.has(keyAddress(a))) - Number(known.has(keyAddress(b))),
      )
      for (let from = 0; from < waiting.length; from += keyFactsMax) {
        const batch = waiting.slice(from, from + keyFactsMax)
        learn(batch, await post('/page/keys', batch, controller.signal))
      }
    }
    // The list is usable without the facts, and opening a key shows the error.
    load().catch(() => {})
    return () => controller.abort()
  }, [keys])
  return [known, learn]
}

export function factsText(known: Known | undefined): string {
  if (known === undefined) return ''
  if (known.type === 'none') return 'gone'
  if (known.expiresAtMs === null) return known.type
  const leftMs = known.expiresAtMs - Date.now()
  return `${known.type}, ${leftMs > 0 ? `expires in ${durationText(leftMs)}` : 'expiry due'}`
}
