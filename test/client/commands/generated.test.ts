import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { clientOf } from '../../../src/client/client.ts'
import { decodeText } from '../../../src/client/commands/reply.ts'
import { commands as methods } from '../../../src/client/commands/table.ts'
import type { CallSpec } from '../../../src/client/core/call.ts'
import type { Engine } from '../../../src/client/core/engine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { assertShown } from '../../docs/tables.ts'
import { clientCommandFiles } from '../../generate/client-commands.ts'
import { parseUsage } from '../../generate/usage.ts'

/** Returns the call that `client.stale.run` passes to the engine. */
async function staleCall(command: string, ...args: string[]): Promise<CallSpec> {
  const calls: CallSpec[] = []
  const execute: Engine['execute'] = async call => {
    calls.push(call)
    return { response: CommandResponse.create(), address: 'node:1' }
  }
  const settings = { timeoutMs: 1_000, signal: null, isStale: false, decode: decodeText }
  await clientOf({ execute } as Engine, settings).stale.run(command, ...args)
  return calls[0]!
}

describe("the client's commands", () => {
  it('are generated from the current definitions', () => {
    for (const [name, text] of Object.entries(clientCommandFiles())) {
      const isCurrent = readFileSync(join(import.meta.dirname, '../../..', name), 'utf8') === text
      assert.ok(isCurrent, `${name} is out of date: run npm run generate`)
    }
    assertShown('methods')
  })

  it('have a method for every Redis command, apart from the scan iterators', () => {
    const covered = new Set(Object.values(methods).map(({ name }) => name))
    const missing = [...commands.values()].filter(
      ({ name, redis }) => redis !== undefined && !covered.has(name),
    )
    assert.deepEqual(missing.map(({ name }) => name).sort(), ['HSCAN', 'SCAN', 'SSCAN', 'ZSCAN'])
  })

  it('are stale reads through client.stale exactly if they are reads', async () => {
    for (const { name, access, isInternal } of commands.values()) {
      if (isInternal === true) continue
      const call = await staleCall(name.toLowerCase(), 'k')
      assert.deepEqual([call.access, call.isStale], [access, access === 'read'], name)
    }
  })

  it('are routed by their keys, wherever those are among the arguments', async () => {
    const keysOf = async (line: string) => (await staleCall(...(line.split(' ') as [string]))).keys.join(' ')
    assert.equal(await keysOf('ZUNION 2 a b WITHSCORES'), 'a b')
    assert.equal(await keysOf('ZUNIONSTORE to 1 a WEIGHTS 2'), 'to a')
    assert.equal(await keysOf('MEMORY USAGE a SAMPLES 1'), 'a')
    assert.equal(await keysOf('KEYS *'), '')
  })

  it('are not generated from a usage that the generator cannot parse', () => {
    assert.throws(() => parseUsage('key a b c [a b c …] {x}'), /cannot parse the usage/)
  })
})
