/** A simulated cluster in which one database has a limit. */

import type { EvictionPolicy } from '../../../src/base/api/databases.ts'
import { hasCode } from '../../../src/base/errors.ts'
import { sleep } from '../../../src/base/lib/clock.ts'
import { execute } from '../../../src/cluster/node/ports.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { recount } from '../../core/keyspace/recount.ts'
import { finish } from '../by-hand.ts'
import { textOf } from '../client.ts'
import { callOf } from '../scripted-calls.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'

export class SimCache {
  readonly cluster: SimCluster
  readonly database: number
  /** The node that all calls go to. It must not crash. */
  entry: SimMachine

  constructor(cluster: SimCluster, database: number) {
    this.cluster = cluster
    this.database = database
    this.entry = cluster.machines[0]!
  }

  /** Resolves with the reply, or with the code of the error. */
  send([name, ...args]: readonly string[], database = this.database): Promise<string | null> {
    return execute(this.entry.node!, { ...callOf(name!, ...args), database }).then(
      ({ reply }) => textOf(reply),
      error => {
        if (!hasCode(error)) throw error
        return error.code
      },
    )
  }

  call(...words: string[]): Promise<string | null> {
    return finish(this.cluster, this.send(words))
  }

  all(calls: readonly (readonly string[])[], database = this.database): Promise<(string | null)[]> {
    return finish(this.cluster, Promise.all(calls.map(words => this.send(words, database))))
  }

  async change(maxBytes: number, eviction: EvictionPolicy): Promise<void> {
    await this.retry(() => this.entry.node!.databases.change({ database: this.database, maxBytes, eviction }))
  }

  async usage() {
    return (await this.retry(() => this.entry.node!.databases.list())).find(
      each => each.database === this.database,
    )!
  }

  private retry<Result>(work: () => Promise<Result>): Promise<Result> {
    const attempt = (): Promise<Result> =>
      work().catch(error =>
        hasCode(error) ? sleep(this.entry.clock, 100).then(attempt) : Promise.reject(error),
      )
    return finish(this.cluster, attempt())
  }

  /** The size according to the rows of the leaders. */
  recount(): number {
    const replicas = this.cluster.machines.flatMap(({ node }) => [...(node?.host.all() ?? [])])
    const leaders = replicas.filter(({ isLeader, group }) => isLeader && group !== metaGroup)
    return leaders.reduce((sum, { state }) => sum + recount(state, this.database), 0)
  }
}
