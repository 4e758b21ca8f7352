import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { encodePrepare, type Prepare } from '../../../../src/core/commands/transactions/messages.ts'
import { noLocks, transactionIdBytes } from '../../../../src/core/keyspace/transactions/rows.ts'
import { SingleHost } from '../single-host.ts'

function prepareOf(name: string, key: string, valueBytes: number): Prepare {
  const operations = [{ command: 'SET', args: [fromUtf8(key), new Uint8Array(valueBytes)], position: 0 }]
  return {
    id: name.repeat(transactionIdBytes),
    mayWait: false,
    isDry: false,
    frees: false,
    takes: false,
    piece: { timeMs: 0, seed: 1, level: 5, isIndependent: false, operations },
    primaryShard: 2,
    step: 1,
    locks: noLocks,
  }
}

describe('a leader that applies a piece', () => {
  for (const valueBytes of [1, 40_000])
    it(`uses the request that was decoded for that write, with ${valueBytes} bytes`, async () => {
      const host = new SingleHost()
      host.start()
      await host.found(1, 1)
      const replica = host.host.replica(1)!
      let settled = 0
      // The two forms name different keys here, so the locks show which one was used.
      for (const name of 'abc')
        replica.enqueueWrite({
          operations: [
            { command: 'TXN.PREPARE', args: encodePrepare(prepareOf(name, `encoded ${name}`, valueBytes)) },
          ],
          request: name === 'b' ? null : prepareOf(name, `decoded ${name}`, valueBytes),
          session: null,
          deadline: host.world.nowMs + 5_000,
          settle: () => void settled++,
        })
      host.host.touch(replica)
      assert.ok(await host.run(1_000, () => settled === 3))
      const locked = replica.locks.holders.values().flatMap(({ locks }) => [...locks.keys()])
      assert.deepEqual(locked, ['decoded a', 'encoded b', 'decoded c'])
    })
})
