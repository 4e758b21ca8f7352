import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import type { EventPageJson } from '../../../../src/base/api/json/cluster-events.ts'
import { Cluster, eventually } from '../../../support/cluster-harness.ts'

it('explains an outage and a join after every process has been killed', () =>
  Cluster.with({ shardCount: 4 }, async cluster => {
    const read = async (number: number, query: string) =>
      (await (await fetch(`http://${cluster.node(number).address}/events?${query}`)).json()) as EventPageJson
    const has = (number: number, query: string, count: number) =>
      eventually(`node${number} has ${count} of ${query}`, 30_000, async () => {
        const page = await read(number, query)
        return page.events.length >= count && page
      }) as Promise<EventPageJson>
    ;(await cluster.add()).start()
    await cluster.settled()
    const { voters } = (await cluster.status(cluster.node(1))).meta!
    const since = `since=${new Date().toISOString()}`
    const others = cluster.nodes.filter(({ id }) => id !== 'node1' && voters.includes(id))
    await Promise.all(others.map(node => node.kill()))

    const during = await has(1, `${since}&kind=quorum_lost`, 1)
    assert.deepEqual([during.current, during.events[0]!.id], [false, null])
    await has(1, `${since}&kind=node_down`, 2)
    // The backlog is saved asynchronously.
    await eventually('the backlog is saved', 10_000, () =>
      readFileSync(join(cluster.node(1).dataDir, 'events.json'), 'utf8').includes('quorum_lost'),
    )
    await Promise.all(cluster.awake.map(node => node.kill()))
    for (const node of cluster.nodes) node.start()
    await cluster.settled()

    const { events: starts } = await has(4, `${since}&kind=node_up`, 4)
    assert.equal(starts.filter(({ cause }) => cause.includes('killed or crashed')).length, 4)
    const { events: lost } = await has(4, `${since}&kind=quorum_lost&node=node1`, 1)
    assert.equal(lost.filter(({ time }) => time === during.events[0]!.time).length, 1)
    const { events: moves } = await read(2, 'kind=move&node=node4')
    assert.ok(moves.some(({ cause }) => cause.includes('node4')))
  }))
