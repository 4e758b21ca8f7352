import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  drainMsMax,
  RewindPause,
  type RewindPauseOptions,
} from '../../../../src/cluster/node/backup/rewind-pause.ts'
import { Pause } from '../../../../src/cluster/node/routing/pause.ts'
import { storeHold } from '../../../../src/core/keyspace/hold.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

class Node {
  readonly clock = new ManualClock()
  readonly state = new MemoryRows()
  readonly resumed: string[] = []
  hasCalls = false
  isStopping = false
  private metadata = {}
  readonly hold = new Pause(this.clock)
  readonly rewind = new RewindPause({
    requests: this.hold,
    clock: this.clock,
    timeMs: this.clock.now,
    metadata: () => this.metadata,
    host: { all: () => [{ state: this.state }] },
    hasCalls: () => this.hasCalls,
    isStopping: () => this.isStopping,
  } as unknown as RewindPauseOptions)

  /** The command of the rewind reports to the cluster. */
  report(): void {
    this.metadata = { restore: { rewind: { number: 1, seenMs: this.clock.now() } } }
    this.rewind.registered()
  }

  end(): void {
    this.metadata = {}
    this.rewind.registered()
  }

  wait(name: string): () => void {
    return this.hold.wait(() => this.resumed.push(name))
  }
}

describe('the hold of clients', () => {
  it('lasts for as long as the rewind reports, and resumes the remaining requests in order', async () => {
    const node = new Node()
    node.report()
    node.wait('first')
    node.wait('canceled')()
    for (let i = 0; i < 4; i++, node.report()) await node.clock.pass(5_000)
    node.wait('second')
    assert.deepEqual(node.resumed, [])
    node.end()
    await node.clock.pass(20)
    assert.deepEqual([node.hold.isOn, node.resumed, node.clock.pending], [false, ['first', 'second'], 0])
  })

  it('resumes a request once, at its own limit', async () => {
    const node = new Node()
    node.report()
    node.hold.wait(() => node.resumed.push('hurried'), 100)
    await node.clock.pass(100)
    assert.deepEqual(node.resumed, ['hurried'])
    node.end()
    await node.clock.pass(20)
    assert.deepEqual(node.resumed, ['hurried'])
  })

  it('is off while the rewind is interrupted, and once the node stops', async () => {
    const node = new Node()
    node.report()
    await node.clock.pass(10_100)
    assert.equal(node.hold.isOn, false)
    node.report()
    assert.equal(node.hold.isOn, true)
    node.isStopping = true
    await node.clock.pass(20)
    assert.equal(node.hold.isOn, false)
  })

  it('waits a moment for a local replica that has not applied its release', async () => {
    const node = new Node()
    node.report()
    storeHold(node.state, { number: 1, isHeld: true })
    node.end()
    await node.clock.pass(500)
    assert.equal(node.hold.isOn, true)
    await node.clock.pass(600)
    assert.equal(node.hold.isOn, false)
  })

  it('drains once the node knows of the rewind and has no calls, or gives up', async () => {
    const node = new Node()
    const drained: number[] = []
    for (const number of [1, 2]) void node.rewind.drain(number).then(() => drained.push(number))
    await node.clock.pass(200)
    node.hasCalls = true
    node.report()
    await node.clock.pass(200)
    assert.deepEqual(drained, [])
    node.hasCalls = false
    await node.clock.pass(100)
    assert.deepEqual(drained, [1])
    await node.clock.pass(drainMsMax)
    assert.deepEqual(drained, [1, 2])
  })
})
