/** Parses an event stream as a browser's EventSource does. */
import { get } from 'node:http'

export interface SeenEvent {
  readonly name: string
  readonly id: string
  readonly data: unknown
}

export interface Source {
  readonly events: SeenEvent[]
  /** The last event ID, which may have been sent without an event. */
  id: string
  status: number
  isOver: boolean
  close(): void
}

export function openEvents(port: number, path: string, headers: Record<string, string> = {}): Source {
  const source: Source = { events: [], id: '', status: 0, isOver: false, close: () => sent.destroy() }
  const accept = { accept: 'text/event-stream', ...headers }
  const sent = get({ host: '127.0.0.1', port, path, headers: accept, agent: false }, response => {
    source.status = response.statusCode!
    let rest = ''
    response.on('data', (part: Buffer) => {
      const blocks = `${rest}${part}`.split('\n\n')
      rest = blocks.pop()!
      for (const block of blocks) take(source, block)
    })
    response.on('close', () => {
      source.isOver = true
    })
    response.on('error', () => {})
  })
  sent.on('error', () => {
    source.isOver = true
  })
  return source
}

function take(source: Source, block: string): void {
  const fields = new Map(block.split('\n').map(line => [line.slice(0, line.indexOf(':')), line]))
  const fieldOf = (name: string) => fields.get(name)?.slice(name.length + 2)
  source.id = fieldOf('id') ?? source.id
  const data = fieldOf('data')
  if (data === undefined) return
  source.events.push({ name: fieldOf('event') ?? 'message', id: source.id, data: JSON.parse(data) })
}
