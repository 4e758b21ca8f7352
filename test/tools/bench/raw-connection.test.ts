import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { CommandService } from '../../../src/base/api/command-service.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { RawConnection } from '../../../src/tools/bench/against/raw-connection.ts'
import { type Harness, startServer } from '../../wire/grpc/harness.ts'

describe('a raw connection', () => {
  let h: Harness
  before(async () => {
    h = await startServer()
  })
  after(() => h.close())

  const open = () => new RawConnection(h.address, CommandService.runCommand.path)
  const set = (connection: RawConnection, key: string, valueBytes = 1) =>
    new Promise<string | null>(resolve => {
      const request = { ...CommandRequest.create(), command: 'SET', key, args: [Buffer.alloc(valueBytes)] }
      connection.send(CommandRequest.encode(request).finish(), resolve)
    })

  it('delivers more requests than fit into its buffer and the initial window', async () => {
    h.service.onExecute = async () => ({ reply: { kind: 'nil' }, revision: 2, lagMs: 0 })
    const connection = open()
    const keys = Array.from({ length: 40 }, (_, i) => `key${i}`)
    const failures = await Promise.all(keys.map(key => set(connection, key, 7_000)))
    connection.close()
    assert.deepEqual(new Set(failures), new Set([null]))
    assert.deepEqual(
      h.service.calls.map(({ args }) => [Buffer.from(args[0]!).toString(), args[1]!.length]),
      keys.map(key => [key, 7_000]),
    )
  })

  it('counts a rejected call as a failure', async () => {
    h.service.onExecute = () => Promise.reject(new RoundhouseError('EMPTY_KEY', { command: 'SET' }))
    const connection = open()
    assert.equal(await set(connection, 'key'), 'the server rejected the call')
    connection.close()
  })

  it('fails its calls when it is closed, and those that follow', async () => {
    const connection = open()
    const first = set(connection, 'key')
    connection.close()
    assert.deepEqual([await first, await set(connection, 'key')], ['closed', 'closed'])
  })
})
