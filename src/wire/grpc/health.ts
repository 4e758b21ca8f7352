/**
 * grpc.health.v1.Health: SERVING when the node has joined and its loop turns; a shard without a leader does not change
 * it. A check looks at the node when it is asked; watchers hear of a change within `healthRefreshMs`.
 */
import { createRequire } from 'node:module'
import type { HealthImplementation } from 'grpc-health-check'
import { RoundhouseError } from '../../errors.ts'
import type { Clock } from '../../lib/clock.ts'
import { statusOf } from '../../net/grpc/status.ts'
import type { Call } from './call.ts'
import type { GrpcCalls } from './calls.ts'
import { libraryServer } from './library-service.ts'
import { grpcLimits } from './limits.ts'

type Library = typeof import('grpc-health-check')

/** The empty name is the server as a whole. */
const names = [
  '',
  'clusterpb.ClusterNode',
  'log.v1.Log',
  ...['Admin', 'ClusterNode', 'Log', 'Streams'].map(name => `roundhouse.v1.${name}`),
]

export class Health {
  private readonly isServing: () => boolean
  private readonly clock: Clock
  /** null: nobody has asked yet. */
  private implementation: HealthImplementation | null = null
  private readonly openCalls = new Set<Call<unknown>>()
  private known: boolean | null = null
  private isClosing = false
  private cancelTimer: () => void = () => {}

  constructor(isServing: () => boolean, clock: Clock) {
    this.isServing = isServing
    this.clock = clock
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
      this.openCalls.add(call)
      call.once('close', () => this.openCalls.delete(call))
    })
    this.implementation.addToServer(server as Parameters<HealthImplementation['addToServer']>[0])
  }

  /** NOT_SERVING from now on: load balancers should look elsewhere while the last calls end. */
  close(): void {
    this.isClosing = true
    this.cancelTimer()
    this.refresh()
  }

  /** Watchers have no other end. */
  endStreams(): void {
    for (const call of this.openCalls) call.fail(statusOf(new RoundhouseError('SHUTTING_DOWN', {})))
  }

  private watch(): void {
    this.refresh()
    this.cancelTimer = this.clock.after(grpcLimits.healthRefreshMs, () => this.watch())
  }

  private refresh(): void {
    const serves = !this.isClosing && this.isServing()
    if (serves === this.known) return
    this.known = serves
    this.setStatus()
  }

  private setStatus(): void {
    for (const name of names) this.implementation?.setStatus(name, this.known ? 'SERVING' : 'NOT_SERVING')
  }
}
