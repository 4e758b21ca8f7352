/** The traffic of a node's Redis connections, for INFO. Each connection counts its own, and totals are computed on demand. */
import type { Connection } from '../shared/connections.ts'

interface Client {
  readonly connection: Connection
  readonly pipeline: { readonly reads: number; readonly writes: number }
}

export interface TrafficTotals {
  inputBytes: number
  outputBytes: number
  reads: number
  writes: number
}

const none: Readonly<TrafficTotals> = { inputBytes: 0, outputBytes: 0, reads: 0, writes: 0 }

function add(totals: TrafficTotals, { connection: { socket }, pipeline }: Client, sign: 1 | -1): void {
  totals.inputBytes += sign * socket.bytesRead
  totals.outputBytes += sign * socket.bytesWritten
  totals.reads += sign * pipeline.reads
  totals.writes += sign * pipeline.writes
}

export class Traffic {
  private readonly open: ReadonlyMap<number, Client>
  /** The traffic of closed connections, minus the traffic before the last reset. */
  private base: TrafficTotals = { ...none }

  constructor(open: ReadonlyMap<number, Client>) {
    this.open = open
  }

  noteClosed(client: Client): void {
    add(this.base, client, 1)
  }

  reset(): void {
    this.base = { ...none }
    for (const client of this.open.values()) add(this.base, client, -1)
  }

  totals(): TrafficTotals {
    const totals = { ...this.base }
    for (const client of this.open.values()) add(totals, client, 1)
    return totals
  }
}
