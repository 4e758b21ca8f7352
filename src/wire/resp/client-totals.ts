/**
 * Sums over a node's Redis connections, for INFO. Libraries send INFO on every new connection, so it must not visit all of
 * them. Each connection's last contribution is kept, and only those that have been active since are measured again.
 */
import type { Connection } from '../shared/connections.ts'

interface Client {
  readonly connection: Connection
  readonly pipeline: {
    readonly reads: number
    readonly writes: number
    readonly inputBytes: number
    readonly bufferedBytes: number
  }
  readonly isEnding: boolean
  readonly isBlocked: boolean
  readonly hasTimeout: boolean
  readonly tracking: object | null
  readonly subscriptions: { readonly isEmpty: boolean }
  readonly watched: { readonly size: number }
  /** Its entry in the totals. Only this file uses it. */
  readonly tally: Tally
}

/** These include closed connections, and start again at a reset. */
const counters = ['inputBytes', 'outputBytes', 'reads', 'writes'] as const
const gauges = ['blocked', 'timed', 'tracking', 'subscribed', 'watching', 'memoryBytes'] as const
const fields = [...counters, ...gauges]

type Sums = Record<(typeof fields)[number], number>

export interface Tally {
  isActive: boolean
  counted: Sums | null
}

function measure(client: Client): Sums {
  const { connection, pipeline, isBlocked } = client
  return {
    inputBytes: connection.socket.bytesRead,
    outputBytes: connection.socket.bytesWritten,
    reads: pipeline.reads,
    writes: pipeline.writes,
    blocked: Number(isBlocked),
    timed: Number(isBlocked && client.hasTimeout),
    tracking: Number(client.tracking !== null),
    subscribed: Number(!client.subscriptions.isEmpty),
    watching: Number(client.watched.size > 0 && !client.isEnding),
    memoryBytes: connection.bytes,
  }
}

export class ClientTotals {
  private readonly sums = Object.fromEntries(fields.map(field => [field, 0])) as Sums
  private readonly active = new Set<Client>()

  /** Must be called whenever a connection receives, responds, pushes or blocks. */
  noteActive(client: Client): void {
    if (client.tally.isActive) return
    client.tally.isActive = true
    this.active.add(client)
  }

  noteClosed(client: Client): void {
    const counted = this.count(client)
    for (const field of gauges) this.sums[field] -= counted[field]
    this.active.delete(client)
    // A response that ends later must not bring it back.
    client.tally.isActive = true
  }

  reset(): void {
    this.read()
    for (const field of counters) this.sums[field] = 0
  }

  read(): Readonly<Sums & { readonly inputBytesMax: number; readonly outputBytesMax: number }> {
    let inputBytesMax = 0
    let outputBytesMax = 0
    for (const client of this.active) {
      this.count(client)
      const { inputBytes, bufferedBytes } = client.pipeline
      inputBytesMax = Math.max(inputBytesMax, inputBytes)
      outputBytesMax = Math.max(outputBytesMax, bufferedBytes)
      // Buffers drain without notice, so a connection that has any stays active.
      if (inputBytes + bufferedBytes > 0) continue
      client.tally.isActive = false
      this.active.delete(client)
    }
    return { ...this.sums, inputBytesMax, outputBytesMax }
  }

  private count(client: Client): Sums {
    const now = measure(client)
    for (const field of fields) this.sums[field] += now[field] - (client.tally.counted?.[field] ?? 0)
    client.tally.counted = now
    return now
  }
}
