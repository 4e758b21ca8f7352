import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Cluster } from '../support/cluster-harness.ts'

describe('a node that receives a signal', () => {
  const test = Cluster.shared({ nodes: 1, shardCount: 1 })

  it(
    'ignores those of a logout or a log rotation, and names the one that stops it, also if flags precede the subcommand',
    test(async cluster => {
      const node = cluster.node(1)
      for (const ending of ['SIGTERM', 'SIGINT', 'SIGQUIT']) {
        const from = node.output.length
        for (const ignored of ['SIGHUP', 'SIGUSR1', 'SIGUSR2', 'SIGPIPE', 'SIGWINCH'])
          process.kill(node.pid, ignored)
        assert.equal((await fetch(`http://${node.address}/readyz`)).status, 200)
        process.kill(node.pid, ending)
        assert.equal((await node.ended).code, 0)
        const output = node.output.slice(from)
        assert.deepEqual(output.match(/SIG[A-Z]+\d?/g), [ending])
        assert.doesNotMatch(output, /debugger|inspector/i)
        node.start({ isAfterFlags: ending === 'SIGINT' })
        await cluster.settled()
      }
    }),
  )
})
