/** Parses the filters of the event log, for the CLI, the HTTP API and the web UI. */
import { parseStartPosition } from '../streams/start-position.ts'
import { type ClusterEventKind, clusterEventKinds } from './cluster-event.ts'

export const eventKindNames = Object.keys(clusterEventKinds) as ClusterEventKind[]
export const defaultEventLimit = 100

/** Returns the kind `word` and those that start with it, such as `node_down` for `node`. Empty if it is unknown. */
export function kindsOf(word: string): ClusterEventKind[] {
  return eventKindNames.filter(kind => kind === word || kind.startsWith(`${word}_`))
}

/** Parses a time or an age. Returns null for anything else. */
export function parseEventTime(text: string, nowMs: number, allowsLocalTime: boolean): number | null {
  const position = parseStartPosition(text, nowMs, allowsLocalTime)
  return position?.kind === 'time' ? position.timestampMs : null
}
