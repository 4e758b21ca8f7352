import assert from 'node:assert/strict'
import { it } from 'node:test'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { connect } from '../../src/client/entry.ts'
import { readSettings } from '../../src/server/config/settings.ts'
import { startNode } from '../../src/server/start-node.ts'
import { freePort, removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'

async function isAutoWith(env: Record<string, string>): Promise<boolean> {
  const [port, directory] = [String(await freePort()), temporaryDirectory()]
  const flags = { 'node-id': 'n1', host: '127.0.0.1', port, 'data-dir': directory, bootstrap: 'true' }
  const node = await startNode(readSettings(flags, env), silentLogger, new AbortController().signal)
  try {
    const client = await connect(`127.0.0.1:${port}`)
    return (await client.placement.describe().finally(() => client.close())).isShardCountAuto
  } finally {
    await node.stop()
    removeDirectory(directory)
  }
}

it('a new cluster chooses its shard count, unless the operator has given one', async () => {
  assert.deepEqual([await isAutoWith({}), await isAutoWith({ SHARD_COUNT: '8' })], [true, false])
})
