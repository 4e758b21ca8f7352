/** The live state of the cluster. Follows `/page/events` while the tab is visible, and reconnects after any error. */
import { useEffect, useState } from 'preact/hooks'
import type { Overview, SecondRow } from '../../base/api/json/cluster-view.ts'
import { call, isDenial, type Problem, problemOf } from './api.ts'

export interface Live {
  /** Null until the first message arrives. */
  readonly overview: Overview | null
  /** The time of the last message, from performance.now(). */
  readonly receivedMs: number
  /** Why updates have stopped, or null while they arrive. */
  readonly problem: Problem | null
}

const secondsMax = 300
const retryMs = 1_000
/** The retry delay after a denial. Permissions rarely change. */
const deniedRetryMs = 15_000
/** The node sends a message every second. */
const silenceMsMax = 4_000

let live: Live = { overview: null, receivedMs: 0, problem: null }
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
    // A hidden tab disconnects, because all tabs share a browser's six connections to a node.
    if (document.hidden)
      await new Promise(resolve => addEventListener('visibilitychange', resolve, { once: true }))
    let pauseMs = 0
    try {
      await read()
    } catch (error) {
      const problem = problemOf(error)
      // The node responds, so the view is not outdated but forbidden.
      if (isDenial(problem)) set({ problem, overview: null })
      else if (!document.hidden) set({ problem })
      pauseMs = isDenial(problem) ? deniedRetryMs : retryMs
    }
    if (pauseMs > 0) await new Promise(resolve => setTimeout(resolve, pauseMs))
  }
}

async function read(): Promise<void> {
  const controller = new AbortController()
  const onHidden = () => document.hidden && controller.abort()
  let watchdog = 0
  const awaitMessage = () => {
    clearTimeout(watchdog)
    watchdog = window.setTimeout(
      () => controller.abort(new Error('The node has stopped sending updates.')),
      silenceMsMax,
    )
  }
  document.addEventListener('visibilitychange', onHidden)
  awaitMessage()
  try {
    const response = await call('/page/events', { signal: controller.signal })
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

function receive(update: Partial<Overview>): void {
  const before = live.overview
  if (before === null && update.cluster === undefined) return
  const seconds = merged(before?.seconds ?? [], update.seconds ?? [])
  const overview = { ...before, ...update, seconds } as Overview
  set({ overview, receivedMs: performance.now(), problem: null })
}

/** A row that is sent again replaces the earlier one, which may have lacked some nodes. */
function merged(known: readonly SecondRow[], update: readonly SecondRow[]): SecondRow[] {
  const [first] = update
  if (first === undefined) return [...known]
  return [...known.filter(([second]) => second < first[0]), ...update].slice(-secondsMax)
}
