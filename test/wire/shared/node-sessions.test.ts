import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { ClusterClock, clockLimits } from '../../../src/cluster/node/control/cluster-clock.ts'
import { assertTimely } from '../../support/elapsed.ts'
import { startHttp } from '../http/harness.ts'

const hourMs = 3_600_000

/** Sends one line on a new connection, and returns the response. */
async function responseTo(port: number, line: string): Promise<string> {
  const socket = connect(port, '127.0.0.1').setEncoding('latin1')
  socket.write(line)
  for await (const response of socket) return response.trim()
  return ''
}

describe('the sessions that a node uses for its clients', () => {
  for (const [protocol, line, expected] of [
    ['Redis', 'SET a 1\r\n', '+OK'],
    ['Loggerhead', 'SAVE fleet truck 1 2\n', '1.0,saved'],
  ] as const)
    it(`follow the cluster time after the machine was suspended, for a ${protocol} client`, async t => {
      const [realWall, realNow] = [Date.now, performance.now.bind(performance)]
      let [sleptMs, passedMs] = [0, 0]
      t.mock.method(Date, 'now', () => realWall() + sleptMs + passedMs)
      t.mock.method(performance, 'now', () => realNow() + passedMs)
      const cluster = new ClusterClock({
        nodeId: 'node1',
        clock: { ...systemClock, now: () => performance.now(), wall: () => Date.now() },
        log: silentLogger,
        stampedMs: () => 0,
        hasOthers: () => false,
      })
      cluster.nowMs(['node1'])

      const h = await startHttp()
      t.after(() => h.close())
      const { service, shard } = h
      const status = service.status()
      service.status = () => ({ ...status, timeMs: cluster.timeMs })
      shard.level = supportedLevel
      service.onExecute = async ({ command, args, session }) => {
        shard.nowMs = cluster.timeMs
        const applied = shard.applyOperations([shard.operation(command, ...args)], session)
        if (applied.kind === 'rejected') throw applied.error
        return { reply: applied.replies[0]!, revision: shard.entries.length, lagMs: 0 }
      }
      const port = protocol === 'Redis' ? h.port : await h.server.listen('127.0.0.1', 0, 'loggerhead-write')
      assert.equal(await responseTo(port, line), expected)

      // The monotonic clock has stood still, and the cluster time jumps after ten minutes.
      sleptMs = 8 * hourMs
      assert.equal(await responseTo(port, line), expected)
      for (; passedMs < clockLimits.holdMs - 2_000; passedMs += ClusterClock.tickMs) cluster.tick()
      assert.equal(await responseTo(port, line), expected)
      for (; passedMs < clockLimits.holdMs + 7_000; passedMs += ClusterClock.tickMs) cluster.tick()
      assertTimely(Math.abs(cluster.timeMs - Date.now()) < 5_000, 'the time is not that of the clock')
      assert.equal(await responseTo(port, line), expected)
    })
})
