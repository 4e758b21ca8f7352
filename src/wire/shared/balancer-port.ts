/**
 * The port for load balancers, which is open from the moment that the node is ready until it starts to stop. A proxy can
 * send a call to another node only if it has not sent it yet, so a node that cannot serve must refuse the connection. The main
 * port cannot do that, because probes and other nodes need it earlier.
 */
import { type Clock, sleep } from '../../base/lib/clock.ts'
import type { Listener, Protocol } from './listener.ts'

const pollMs = 20

export class BalancerPort {
  private readonly listener: Listener
  private readonly protocols: readonly Protocol[]
  private readonly clock: Clock
  private readonly isReady: () => boolean
  private listening: Promise<number> | null = null
  private isClosed = false

  constructor(listener: Listener, protocols: readonly Protocol[], clock: Clock, isReady: () => boolean) {
    this.listener = listener
    this.protocols = protocols
    this.clock = clock
    this.isReady = isReady
  }

  /** Rejects with PORT_IN_USE or CONFIG. */
  async openWhenReady(host: string, port: number): Promise<void> {
    while (!this.isClosed && !this.isReady()) await sleep(this.clock, pollMs)
    if (this.isClosed) return
    this.listening = this.listener.listen(host, port, this.protocols)
    await this.listening
  }

  /** Its connections stay open until the listener drains them. */
  async close(): Promise<void> {
    this.isClosed = true
    const port = await this.listening?.catch(() => undefined)
    if (port !== undefined) await this.listener.closePort(port)
  }
}
