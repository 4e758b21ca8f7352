import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Ledger } from '../../../../src/backup/import/follow/ledger.ts'
import type { Client } from '../../../../src/client/client.ts'

const bytes = (...names: string[]) => names.map(name => Buffer.from(name))

/** A ledger that an earlier process has left with these names. */
function ledgerWith(names: string[], size = names.length) {
  const [stored, calls, fault] = [new Set(names), [] as string[], { losesResponse: false }]
  const run = async (command: string, _key: string, ...args: unknown[]) => {
    calls.push(command)
    if (command === 'SADD' || command === 'SREM')
      for (const name of args) stored[command === 'SADD' ? 'add' : 'delete'](String(name))
    if (fault.losesResponse) throw new Error('no response')
    if (command === 'SMISMEMBER') return args.map(name => stored.has(String(name)))
    return command === 'SCARD' ? size : { cursor: '0', items: bytes(...stored) }
  }
  const client = { run, sadd: run.bind(null, 'SADD'), smismember: run.bind(null, 'SMISMEMBER') }
  const ledger = new Ledger(client as unknown as Client<Buffer>, 'source')
  const among = async () => (await ledger.among(0, bytes('a', 'b', 'c'))).join('')
  return { ledger, calls, fault, among }
}

describe('the names of copied keys', () => {
  it('are read from the destination once', async () => {
    const { ledger, calls, among } = ledgerWith(['a', 'b'])
    assert.deepEqual(await Promise.all([among(), among()]), ['ab', 'ab'])
    await ledger.add(0, bytes('c'))
    await ledger.remove(0, bytes('a'))
    assert.deepEqual([await among(), calls], ['bc', ['SCARD', 'SSCAN', 'SADD', 'SREM']])
  })

  it('are looked up there if they are too many', async () => {
    const { calls, among } = ledgerWith(['b'], 10_000_000)
    assert.deepEqual([await among(), await among(), calls], ['b', 'b', ['SCARD', 'SMISMEMBER', 'SMISMEMBER']])
  })

  it('never include one that the destination may lack', async () => {
    const { ledger, fault, among } = ledgerWith(['a', 'b'])
    fault.losesResponse = true
    await assert.rejects(among())
    fault.losesResponse = false
    assert.equal(await among(), 'ab')
    fault.losesResponse = true
    await assert.rejects(ledger.remove(0, bytes('a')))
    await assert.rejects(ledger.add(0, bytes('c')))
    assert.equal(await among(), 'b')
  })
})
