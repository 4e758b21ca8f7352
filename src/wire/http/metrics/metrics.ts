/** Serves `/metrics`: the node's counters and prom-client's process metrics. No work is done between scrapes. */

import type { Metric, Registry } from 'prom-client'
import type { Service } from '../../../cluster/node/service.ts'
import type { ProtocolOptions } from '../../shared/options.ts'
import type { Route } from '../service.ts'
import { families, type Scrape } from './families.ts'
import { GroupLags } from './group-lag.ts'

/** prom-client gauges that are named like counters, which the Prometheus linter rejects. */
const misnamed = [
  'nodejs_active_handles_total',
  'nodejs_active_requests_total',
  'nodejs_active_resources_total',
]

/** prom-client computes these by visiting every socket, so with many connections their values are reused. */
const perSocket = ['nodejs_active_handles', 'nodejs_active_resources', 'process_open_fds']
const freshConnectionsMax = 200
const reuseMsPerConnection = 10

export function metricsRoute(
  options: ProtocolOptions,
  service: Service,
  stats: () => Scrape['stats'],
): Route {
  const metrics = new Metrics(options, service, stats)
  return {
    method: 'GET',
    path: '/metrics',
    summary: 'Metrics for Prometheus',
    produces: ['text/plain'],
    need: 'monitor',
    async serve() {
      const { text, contentType } = await metrics.scrape()
      return { status: 200, headers: { 'content-type': contentType }, body: Buffer.from(text) }
    },
  }
}

class Metrics {
  private readonly options: ProtocolOptions
  private readonly stats: () => Scrape['stats']
  private readonly streams: Service['streams']
  private readonly lags: GroupLags
  private registry: Promise<Registry> | null = null
  private current: Scrape

  constructor(options: ProtocolOptions, service: Service, stats: () => Scrape['stats']) {
    this.options = options
    this.stats = stats
    this.streams = service.streams
    this.lags = new GroupLags(service, options.clock)
    this.current = null!
  }

  async scrape(): Promise<{ readonly text: string; readonly contentType: string }> {
    // Set up lazily, so that a node that is never scraped pays nothing.
    this.registry ??= this.register()
    const registry = await this.registry
    this.current = this.collect()
    return { text: await registry.metrics(), contentType: registry.contentType }
  }

  private async register(): Promise<Registry> {
    const { Registry, collectDefaultMetrics } = await import('prom-client')
    const registry = new Registry()
    collectDefaultMetrics({ register: registry })
    for (const name of misnamed) registry.removeSingleMetric(name)
    for (const name of perSocket) this.reuse(registry.getSingleMetric(name))
    for (const { name, type, help, read } of families) {
      const get = async () => {
        const found = read(this.current)
        const values = typeof found === 'number' ? [{ value: found, labels: {} }] : (found ?? [])
        return { name, type, help, values, aggregator: 'sum' }
      }
      registry.registerMetric({ name, get } as unknown as Metric)
    }
    return registry
  }

  /** Not every system has every metric. */
  private reuse(metric: Metric | undefined): void {
    if (metric === undefined) return
    const { clock } = this.options
    const measure: () => Promise<object> = metric.get.bind(metric)
    let last: { readonly value: Promise<object>; readonly atMs: number } | null = null
    const get = () => {
      const { connections = 0 } = this.current.stats
      const reuseMs = connections <= freshConnectionsMax ? 0 : connections * reuseMsPerConnection
      if (last === null || clock.now() - last.atMs >= reuseMs) last = { value: measure(), atMs: clock.now() }
      return last.value
    }
    Object.assign(metric, { get })
  }

  private collect(): Scrape {
    const { node: service, clock, measured = null } = this.options
    const status = service.status()
    const { nodeId } = service
    return {
      nodeId,
      status,
      measured,
      databases: service.databases.status(),
      isHealthy: service.isHealthy(),
      stats: this.stats(),
      own: status.nodes.find(each => each.nodeId === nodeId),
      wallMs: clock.wall(),
      held: this.streams.held?.() ?? [],
      lags: status.meta.leader === nodeId ? this.lags.read() : [],
    }
  }
}
