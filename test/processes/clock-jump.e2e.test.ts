import assert from 'node:assert/strict'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { runSubcommand } from '../operations/subcommand.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { logged } from './observe.ts'

const yearMs = 365 * 86_400_000

it('a node that boots with its clock a year ahead expires nothing, unless the operator lifts the limit, and a restore sets the time back', () =>
  Cluster.with({ nodes: 1, shardCount: 1 }, async cluster => {
    const node = cluster.node(1)
    const run = async (command: string, ...args: string[]) => {
      const client = await connect({ addresses: [node.address], timeout: '1m' })
      return await client.run(command, ...args).finally(() => client.destroy())
    }
    const reboot = async (aheadMs: number, awaited: RegExp) => {
      await node.stop()
      // After a reboot, this file no longer tells the time.
      rmSync(join(node.dataDir, 'clock'), { force: true })
      const source = `const { now } = Date; Date.now = () => now() + ${aheadMs}`
      node.runtime = ['--import', `data:text/javascript,${encodeURIComponent(source)}`]
      const { length } = node.output
      await logged(node.start(), awaited, length)
    }
    await run('SET', 'session', 'open', 'EX', '86400')
    await reboot(yearMs, /further ahead .* than clock_jump_max, so this node serves no data/)
    const get = (path: string) => fetch(`http://${node.address}${path}`)
    await eventually('the node says why it is not ready', 30_000, async () => {
      const response = await get('/readyz')
      return response.status === 503 && /the clocks are 365 days ahead/.test(await response.text())
    })
    const { verdict } = (await (await get('/status')).json()) as { verdict: { state: string } }
    assert.equal(verdict.state, 'unavailable')
    await reboot(0, /"ready"/)
    assert.equal(await run('GET', 'session'), 'open')
    node.flags = [...node.flags, '--clock-jump-max', '0']
    await reboot(yearMs, /"ready"/)
    assert.equal(await run('GET', 'session'), null)

    // The clock was wrong after all, and the operator follows the advice of `status`.
    const cli = async (...args: string[]) => {
      const { status, text } = await runSubcommand(args, [node.address], {}, 60_000)
      assert.equal(status, 0, text)
      return text
    }
    await run('SET', 'kept', 'value')
    writeFileSync(`${node.dataDir}.lines`, 'early\n')
    await cli('produce', 'default', '--file', `${node.dataDir}.lines`)
    await reboot(0, /"ready"/)
    await eventually('the advice', 30_000, async () => /To set the time back/.test(await cli('status')))
    const backup = `${node.dataDir}.backup`
    await cli('backup', backup, '--full-speed')
    await node.stop()
    rmSync(node.dataDir, { recursive: true })
    node.flags = [...node.flags, '--await-restore']
    await reboot(0, /"ready"/)
    await cli('restore', backup)
    await run('SET', 'session', 'new', 'PXAT', `${Date.now() + 3_600_000}`)
    assert.deepEqual(await run('MGET', 'kept', 'session'), ['value', 'new'])
    assert.match(await cli('consume', 'default'), /early/)
  }))
