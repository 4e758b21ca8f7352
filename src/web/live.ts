/** The cluster as it is: follows `/page/events` while the page is seen, and connects anew whatever happens. */
import { useEffect, useState } from 'preact/hooks'
import type { Picture, SecondRow } from '../api/json/cluster-view.ts'
import { call, type Problem, problemOf } from './api.ts'

export interface Live {
  /** null: nothing has come yet. */
  readonly picture: Picture | null
  /** By performance.now(). */
  readonly receivedMs: number
  /** Why there are no updates; null: there are. */
  readonly problem: Problem | null
}

const secondsMax = 300
const retryMs = 1_000
/** After a refusal: the rights of a user seldom change. */
const deniedRetryMs = 15_000
/** A message comes each second. */
const silenceMsMax = 4_000

let live: Live = { picture: null, receivedMs: 0, problem: null }
const listeners = new Set<() => void>()

function set(next: Partial<Live>): void {
  live = { ...live, ...next }
  for (const listener of listeners) listener()
}

export function useLive(): Live {
  const [, redraw] = useState({})
  useEffect(() => {
    const listener = () => redraw({})
    listeners.add(listener)
    return () => {
      listeners.delete(listener)
    }
  }, [])
  return live
}

/** Never returns. */
export async function followCluster(): Promise<never> {
  for (;;) {
    // A hidden tab keeps no connection: a browser has six to a node, for all tabs.
    if (document.hidden)
      await new Promise(resolve => addEventListener('visibilitychange', resolve, { once: true }))
    let pauseMs = 0
    try {
      await read()
    } catch (error) {
      const problem = problemOf(error)
      if (!document.hidden) set({ problem })
      pauseMs = problem.status === 403 ? deniedRetryMs : retryMs
    }
    if (pauseMs > 0) await new Promise(resolve => setTimeout(resolve, pauseMs))
  }
}

async function read(): Promise<void> {
  const ending = new AbortController()
  const onHidden = () => document.hidden && ending.abort()
  let watchdog = 0
  const awaitMessage = () => {
    clearTimeout(watchdog)
    watchdog = window.setTimeout(
      () => ending.abort(new Error('it has said nothing for some seconds')),
      silenceMsMax,
    )
  }
  document.addEventListener('visibilitychange', onHidden)
  awaitMessage()
  try {
    const response = await call('/page/events', { signal: ending.signal })
    const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader()
    let text = ''
    for (;;) {
      const { done, value } = await reader.read()
      if (done) return
      awaitMessage()
      text += value
      const messages = text.split('\n\n')
      text = messages.pop()!
      for (const message of messages) receive(JSON.parse(message.slice('data: '.length)))
    }
  } finally {
    clearTimeout(watchdog)
    document.removeEventListener('visibilitychange', onHidden)
  }
}

function receive(news: Partial<Picture>): void {
  const before = live.picture
  if (before === null && news.cluster === undefined) return
  const seconds = merged(before?.seconds ?? [], news.seconds ?? [])
  const picture = { ...before, ...news, seconds } as Picture
  set({ picture, receivedMs: performance.now(), problem: null })
}

/** What is told again counts: some nodes had not told theirs the first time. */
function merged(known: readonly SecondRow[], news: readonly SecondRow[]): SecondRow[] {
  const [first] = news
  if (first === undefined) return [...known]
  return [...known.filter(([second]) => second < first[0]), ...news].slice(-secondsMax)
}
