/** roundhouse.v1.Shards: returns the shard map. `nextMap` first waits until the cluster has a node that the caller does not know. */
import { addressesIn, nextMapWaitMs } from '../../base/api/next-map.ts'
import { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import { type NextMapRequest, ShardsService } from '../../base/gen/roundhouse/v1/shards.ts'
import { encodeMessage } from '../../base/net/grpc/proto-io.ts'
import type { Respond } from '../../base/net/grpc/server-call.ts'
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'
import { mapMessage } from '../admin/status-messages.ts'
import type { Call, Handlers } from './call.ts'
import { type Arrived, rawMethods } from './method.ts'
import type { Serving } from './serving.ts'

export const shardsMethods = rawMethods(ShardsService)

/**
 * All waiting calls share one status per interval. A node that is stopping responds to them at once, so that no client misses the node that
 * replaces it.
 */
const checkMs = 2_000

interface Waiter {
  readonly known: ReadonlySet<string>
  readonly untilMs: number
  readonly respond: (map: () => Buffer) => void
}

const encodeMap = (status: ClusterStatus) => encodeMessage(MapResponse, mapMessage(status))

export class ShardsHandlers {
  private readonly serving: Serving
  private readonly waiters = new Set<Waiter>()
  private isCheckScheduled = false

  constructor(serving: Serving) {
    this.serving = serving
  }

  handlers(): Handlers<typeof shardsMethods> {
    return {
      map: this.serving.unary((_, service) => encodeMap(service.status())),
      nextMap: (call, callback) => this.wait(call, callback),
    }
  }

  /** Responds to all waiting calls. */
  endStreams(): void {
    this.check(Number.POSITIVE_INFINITY)
  }

  private wait(call: Call<Arrived<NextMapRequest>>, callback: Respond): void {
    const { serving } = this
    const { request, memory } = call
    if (request.message === null) {
      serving.fail(callback, memory, request.error)
      return
    }
    const waiter: Waiter = {
      known: new Set(request.message.knownAddresses),
      untilMs: serving.options.clock.now() + nextMapWaitMs,
      respond: map => serving.respond(callback, memory, map),
    }
    this.waiters.add(waiter)
    call.once('cancelled', () => this.waiters.delete(waiter))
    this.scheduleCheck()
  }

  private scheduleCheck(): void {
    if (this.isCheckScheduled || this.waiters.size === 0) return
    this.isCheckScheduled = true
    const { clock } = this.serving.options
    clock.after(checkMs, () => {
      this.isCheckScheduled = false
      this.check(clock.now())
      this.scheduleCheck()
    })
  }

  private check(nowMs: number): void {
    if (this.waiters.size === 0) return
    try {
      const status = this.serving.options.node.status()
      const addresses = addressesIn(status.nodes)
      let map: Buffer | undefined
      for (const waiter of this.waiters) {
        if (nowMs < waiter.untilMs && addresses.every(address => waiter.known.has(address))) continue
        this.waiters.delete(waiter)
        waiter.respond(() => (map ??= encodeMap(status)))
      }
    } catch (error) {
      for (const waiter of this.waiters)
        waiter.respond(() => {
          throw error
        })
      this.waiters.clear()
    }
  }
}
