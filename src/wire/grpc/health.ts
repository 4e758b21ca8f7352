/**
 * grpc.health.v1.Health. A node is SERVING when it has joined and is responsive, even if a shard has no leader. `Check`
 * evaluates the node at once, and `Watch` reports a change within `healthRefreshMs`.
 */
import { createRequire } from 'node:module'
import type { HealthImplementation } from 'grpc-health-check'
import type { GrpcCalls } from './calls.ts'
import { libraryServer } from './library-service.ts'
import { grpcLimits } from './limits.ts'
import { publicServices } from './service-names.ts'
import type { Serving } from './serving.ts'

type Library = typeof import('grpc-health-check')

/** The empty name stands for the whole server. */
const names = ['', ...publicServices]

export class Health {
  private readonly serving: Serving
  /** Null until the first call. */
  private implementation: HealthImplementation | null = null
  private known: boolean | null = null
  private isClosing = false
  private cancelTimer: () => void = () => {}

  constructor(serving: Serving) {
    this.serving = serving
    this.watch()
  }

  addTo(calls: GrpcCalls): void {
    calls.addServiceLater('grpc.health.v1.Health', ['Check', 'Watch', 'List'], () => this.load(calls))
  }

  private load(calls: GrpcCalls): void {
    const { HealthImplementation } = createRequire(import.meta.url)('grpc-health-check') as Library
    this.implementation = new HealthImplementation()
    this.setStatus()
    const server = libraryServer(calls, call => {
      this.refresh()
      this.serving.endAtShutdown(call)
    })
    this.implementation.addToServer(server as Parameters<HealthImplementation['addToServer']>[0])
  }

  /** Reports NOT_SERVING from now on, so that load balancers move away while the last calls finish. */
  close(): void {
    this.isClosing = true
    this.cancelTimer()
    this.refresh()
  }

  private watch(): void {
    this.refresh()
    this.cancelTimer = this.serving.options.clock.after(grpcLimits.healthRefreshMs, () => this.watch())
  }

  private refresh(): void {
    const serves = !this.isClosing && this.serving.options.node.isServing()
    if (serves === this.known) return
    this.known = serves
    this.setStatus()
  }

  private setStatus(): void {
    for (const name of names) this.implementation?.setStatus(name, this.known ? 'SERVING' : 'NOT_SERVING')
  }
}
